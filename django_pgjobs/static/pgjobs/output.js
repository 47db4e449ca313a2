// Appends a job's new output to its element. Short polls hold neither a thread nor a database
// connection on the server. As a custom element, it also starts when htmx or Turbo inserts it.

// Milliseconds between polls while text arrives, and after a long silence.
const SHORTEST_PAUSE = 200;
const LONGEST_PAUSE = 1000;
const TIMEOUT = 30000;

class JobOutput extends HTMLElement {
  #isFollowing = false;

  async connectedCallback() {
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
    const url = `${this.getAttribute("src")}?after=${this.getAttribute("position")}`;
    const response = await fetch(url, { signal: AbortSignal.timeout(TIMEOUT) });
    // The job is gone, or the link has expired.
    if ([404, 410].includes(response.status)) this.#stop();
    if (!response.ok) return false;
    const output = await response.json();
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
