// Follows a night or a crash test in progress: puts the server's latest page in the place of this one.

import { byId } from "./dom.js";
import { poll } from "./poll.js";

const FROM_FILE = "It is in progress, and this file shows an earlier moment. Reload it, or follow it with ordeal serve.";

/**
 * Returns the parts that can be folded, by a name that they keep from one update to the next.
 * @param {Document} page
 */
function foldable(page) {
  return new Map([...page.querySelectorAll("details")].map((part) => {
    const owner = part.closest(".group")?.getAttribute("data-id");
    return [`${owner} ${part.matches(".group") || part.querySelector("summary")?.textContent?.replace(/\d/g, "")}`, part];
  }));
}

async function update() {
  try {
    const response = await fetch(location.href);
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    const main = page.querySelector("main");
    if (!main || !page.getElementById("following")) return location.reload();
    // A reader who is copying a command keeps it.
    if (getSelection()?.isCollapsed === false) return;
    // The parser has read these as a browser without JavaScript would.
    for (const part of page.querySelectorAll("noscript")) part.remove();
    const shown = foldable(document);
    for (const [name, part] of foldable(page)) part.open = shown.get(name)?.open ?? part.open;
    document.title = page.title;
    if (main.innerHTML !== document.querySelector("main")?.innerHTML) document.querySelector("main")?.replaceWith(main);
  } catch {
    byId("following").textContent = "No update could be read, so this page shows an earlier moment. Trying again.";
  }
}

if (location.protocol === "file:") byId("following").textContent = FROM_FILE;
else poll(update);
