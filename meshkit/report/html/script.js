"use strict";
// The page is readable without this script. It remembers the theme, expands pairs that are linked to, and moves the
// focus through the matrix with the arrow keys.
const all = (selector, within = document) => [...within.querySelectorAll(selector)];
document.documentElement.classList.add("scripted");

try {
  const radios = all("input[name=theme]");
  const saved = radios.find((radio) => radio.value === localStorage.getItem("meshkit-theme"));
  if (saved) saved.checked = true;
  radios.forEach((radio) => radio.addEventListener("change", () => localStorage.setItem("meshkit-theme", radio.value)));
} catch {
  // Browsers may deny storage to files.
}

const pairs = all("details.pair");
const reveal = () => {
  const pair = document.getElementById(location.hash.slice(1))?.closest("details.pair");
  if (!pair) return;
  pair.open = true;
  pair.querySelector("summary").focus({ preventScroll: true });
};
addEventListener("hashchange", reveal);
reveal();

all("[data-pairs]").forEach((button) =>
  button.addEventListener("click", () => pairs.forEach((pair) => { pair.open = button.dataset.pairs === "open"; })),
);

let closed = [];
addEventListener("beforeprint", () => {
  closed = pairs.filter((pair) => !pair.open);
  closed.forEach((pair) => { pair.open = true; });
});
addEventListener("afterprint", () => closed.forEach((pair) => { pair.open = false; }));

const moves = { ArrowLeft: [0, -1], ArrowRight: [0, 1], ArrowUp: [-1, 0], ArrowDown: [1, 0] };
const focusCell = (links, link) => links.forEach((each) => { each.tabIndex = each === link ? 0 : -1; });

// Tab reaches one cell of each matrix. The live view calls this after each change.
const prepare = (part) => all("table.heat", part).forEach((table) => {
  const links = all("a[href]", table);
  const isChosen = (link) => link === document.activeElement || link.tabIndex === 0 && link.hasAttribute("tabindex");
  focusCell(links, links.find(isChosen) ?? table.querySelector("td a[href]"));
});
prepare(document);

document.addEventListener("keydown", (event) => {
  const table = event.target.closest?.("table.heat");
  const move = moves[event.key];
  let cell = event.target.closest?.("td, th");
  let link = null;
  while (table && move && cell && !link) {
    cell = table.rows[cell.parentElement.rowIndex + move[0]]?.cells[cell.cellIndex + move[1]];
    link = cell?.querySelector("a[href]");
  }
  if (!link) return;
  event.preventDefault();
  focusCell(all("a[href]", table), link);
  link.focus();
});
