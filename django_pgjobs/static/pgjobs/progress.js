// Refreshes each progress bar once a second, and reloads the page when the job or batch finishes.
// If the page uses htmx, htmx polls instead. This file runs once for each tag.

(() => {
  // htmx restores its history from HTML, in which the refresh would take effect.
  document.querySelectorAll("noscript[data-pgjobs]").forEach((one) => one.remove());

  const LOADED = Symbol.for("pgjobs.progress");
  if (window[LOADED]) return;
  window[LOADED] = true;

  const BARS = "[data-pgjobs-url]";
  const TIMEOUT = 30000;

  // The link has expired, the job is gone, or the user has lost access.
  const isPermanent = (status) => status >= 400 && status < 500 && ![408, 429].includes(status);

  function stop(bar) {
    // htmx polls for as long as the element that it knows is in the page.
    const copy = bar.cloneNode(true);
    for (const name of ["pgjobsUrl", "hxGet", "hxTrigger"]) delete copy.dataset[name];
    bar.replaceWith(copy);
  }

  // Returns whether the state is news to this tab. A page that still has the bar after its reload
  // is stale, and must not reload again.
  function changeState(bar, state) {
    const key = `pgjobs ${location.pathname} ${bar.dataset.pgjobsUrl.split(":")[0]}`;
    try {
      const previous = sessionStorage.getItem(key);
      sessionStorage.setItem(key, state);
      return previous !== state;
    } catch {
      return performance.getEntriesByType("navigation")[0]?.type !== "reload";
    }
  }

  function reloadOrFinish(bar, html) {
    const isNew = changeState(bar, html.includes('data-state="done"') ? "done" : "failed");
    const lacksUser = navigator.userActivation?.hasBeenActive === false;
    // Another tag shows a job that this page has enqueued.
    const wouldRepeat = document.querySelector("[data-pgjobs-no-reload]");
    if (isNew && !wouldRepeat && !(lacksUser && bar.dataset.pgjobsUrl.endsWith("?reload=user"))) {
      // If the page answered a POST, this turns its reload into a GET.
      history.replaceState(history.state, "");
      location.reload();
    } else {
      bar.dispatchEvent(new Event("pgjobs:finished", { bubbles: true }));
      bar.outerHTML = html;
    }
  }

  async function update(bar) {
    const response = await fetch(bar.dataset.pgjobsUrl, {
      headers: { Accept: "text/html" },
      signal: AbortSignal.timeout(TIMEOUT),
    });
    const html = await response.text();
    // The user may have moved on, to a page that must not be reloaded.
    if (!bar.isConnected) return;
    if (response.headers.has("HX-Refresh")) {
      reloadOrFinish(bar, html);
    } else if (response.ok) {
      changeState(bar, "unfinished");
      if (response.headers.get("HX-Trigger")?.includes("pgjobs:finished")) {
        bar.dispatchEvent(new Event("pgjobs:finished", { bubbles: true }));
      }
      bar.outerHTML = html;
    } else if (isPermanent(response.status)) {
      stop(bar);
    }
  }

  async function updateAll() {
    if (!document.hidden && !window.htmx) {
      // If a request fails, its bar stays as it is until the next try.
      await Promise.allSettled([...document.querySelectorAll(BARS)].map(update));
    }
    setTimeout(updateAll, 1000);
  }

  document.addEventListener("htmx:beforeSend", ({ target, detail }) => {
    if (!target.matches(BARS)) return;
    // The events of a removed bar don't reach the document.
    const check = (event) => {
      if (isPermanent(detail.xhr.status)) stop(target);
      const hasEnded = detail.xhr.getAllResponseHeaders().includes("hx-refresh:");
      if (hasEnded || !target.isConnected) event.preventDefault();
      if (hasEnded && target.isConnected) reloadOrFinish(target, detail.xhr.responseText);
      else if (detail.xhr.status === 200 && !hasEnded) changeState(target, "unfinished");
    };
    target.addEventListener("htmx:beforeOnLoad", check, { once: true });
  });

  setTimeout(updateAll, 1000);
})();
