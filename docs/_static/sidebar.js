// Collapse each section of the sidebar, except the first and the one with the current page.
document.addEventListener("DOMContentLoaded", () => {
  document.querySelectorAll(".sidebar-tree > .caption").forEach((caption, index) => {
    const pages = caption.nextElementSibling;
    const section = document.createElement("details");
    const heading = document.createElement("summary");
    heading.className = caption.className;
    heading.style.cursor = "pointer";
    heading.append(...caption.childNodes);
    section.open = index === 0 || pages.classList.contains("current");
    caption.replaceWith(section);
    section.append(heading, pages);
  });
});
