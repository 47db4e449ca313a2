// Refreshes each progress bar once a second, and reloads the page when the job or batch finishes.
// If the page uses htmx, htmx does this instead.

async function update(bar) {
  const response = await fetch(bar.dataset.pgjobsUrl, { headers: { Accept: "text/html" } });
  if (response.headers.has("HX-Refresh")) {
    location.reload();
  } else if (response.ok) {
    bar.outerHTML = await response.text();
  } else if (response.status < 500) {
    // The link has expired or the job is gone, so stop polling.
    delete bar.dataset.pgjobsUrl;
  }
}

async function updateAll() {
  if (!document.hidden && !window.htmx) {
    const bars = [...document.querySelectorAll("[data-pgjobs-url]")];
    // If a request fails, its bar stays as it is until the next try.
    await Promise.allSettled(bars.map(update));
  }
  setTimeout(updateAll, 1000);
}

setTimeout(updateAll, 1000);
