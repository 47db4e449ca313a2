/* Adds the number of problems to the Overview link on the admin's home page. */
"use strict";

{
    const script = document.currentScript;
    fetch(script.dataset.url, { headers: { "X-Pgjobs-Live": "1" } })
        .then((response) => response.json())
        .then(({ title }) => title && script.before(`: ${title}`))
        // The link works without the number.
        .catch(() => {});
}
