// Appends a job's new output to its element. Short polls hold neither a thread nor a database
// connection on the server. As a custom element, it also starts when htmx or Turbo inserts it.
// This file runs once for each tag.

(() => {
  // htmx restores its history from HTML, in which the refresh would take effect.
  document.querySelectorAll("noscript[data-pgjobs]").forEach((one) => one.remove());

  if (customElements.get("pgjobs-output")) return;

  // Milliseconds between polls while text arrives, and after a long silence.
  const SHORTEST_PAUSE = 200;
  const LONGEST_PAUSE = 1000;
  const TIMEOUT = 30000;

  class JobOutput extends HTMLElement {
    static observedAttributes = ["src"];

    #isFollowing = false;

    connectedCallback() {
      this.#follow();
    }

    // Morphing, as in a Turbo page refresh, reuses the element for new HTML.
    attributeChangedCallback() {
      this.#follow();
    }

    get #url() {
      return `${this.getAttribute("src")}?after=${this.getAttribute("position")}`;
    }

    async #follow() {
      if (this.#isFollowing) return;
      this.#isFollowing = true;
      let pause = SHORTEST_PAUSE;
      while (this.isConnected && this.hasAttribute("src")) {
        // After a failed request, the next one starts from the same position.
        const hasText = !document.hidden && (await this.#poll().catch(() => false));
        pause = hasText ? SHORTEST_PAUSE : Math.min(pause * 1.05, LONGEST_PAUSE);
        await new Promise((resolve) => setTimeout(resolve, pause));
      }
      this.#isFollowing = false;
    }

    async #poll() {
      const url = this.#url;
      const response = await fetch(url, { signal: AbortSignal.timeout(TIMEOUT) });
      const output = response.ok && (await response.json());
      if (url !== this.#url) return false;
      // The job is gone, or the link has expired.
      if ([404, 410].includes(response.status)) this.#stop();
      if (!output) return false;
      const text = this.querySelector("[data-text]");
      if (output.is_restart) text.replaceChildren();
      if (output.text) text.append(output.text);
      this.querySelector("[data-cut]").hidden = !output.is_cut;
      this.setAttribute("position", output.position);
      this.dataset.status = output.status;
      if (output.is_finished) {
        this.#stop();
        this.dispatchEvent(new Event("pgjobs:finished", { bubbles: true }));
      }
      return output.text !== "";
    }

    #stop() {
      this.removeAttribute("src");
      this.removeAttribute("aria-busy");
    }
  }

  customElements.define("pgjobs-output", JobOutput);
})();
