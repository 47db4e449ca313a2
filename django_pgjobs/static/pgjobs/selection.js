/*
    Row selection: a checkbox that selects the whole page, and a count of the selected rows.

    The listener is on the document, so it also works for rows added by a live refresh.
*/
"use strict";

document.addEventListener("change", ({ target }) => {
    const boxes = [...document.querySelectorAll(".action-select")];
    if (target.id === "action-toggle") {
        for (const box of boxes) {
            box.checked = target.checked;
        }
    }
    const note = document.querySelector(".action-counter");
    if (note) {
        const count = boxes.filter((box) => box.checked).length;
        note.textContent = count ? note.dataset.label.replace("{}", count) : "";
    }
});
