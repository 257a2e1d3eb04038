// Makes and changes elements. What clients and nodes have chosen gets into the page as text only.

function make(element, properties, children) {
  for (const [name, value] of Object.entries(properties ?? {})) {
    if (value === undefined || value === null || value === false) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.flat(Infinity).filter((child) => child !== undefined && child !== null && child !== false));
  return element;
}

export const h = (tag, properties, ...children) => make(document.createElement(tag), properties, children);

export const svg = (tag, properties, ...children) =>
  make(document.createElementNS("http://www.w3.org/2000/svg", tag), properties, children);

/** By what a control is known again when it is made anew. */
export const keyOf = (control) =>
  `${control.tagName} ${control.dataset.key ?? control.getAttribute("name") ?? control.getAttribute("href") ?? control.textContent}`;

/** Replaces what is in an element. The focus goes to the like of what had it, or else to the element. */
export function fill(element, ...children) {
  const focused = document.activeElement;
  const hadFocus = focused !== element && element.contains(focused);
  element.replaceChildren();
  make(element, {}, children);
  if (!hadFocus) return element;
  const candidates = element.contains(focused) ? [focused] : [...element.querySelectorAll(focused.localName)];
  const like = candidates.find((control) => keyOf(control) === keyOf(focused));
  if (!like) element.tabIndex = -1;
  (like ?? element).focus({ preventScroll: true });
  if (typeof like?.selectionStart === "number") like.setSelectionRange(focused.selectionStart, focused.selectionEnd);
  return element;
}

/**
 * A table that becomes a list of cards on narrow screens.
 * columns: [heading, row => content, class]
 */
export function table(caption, columns, rows, empty) {
  if (rows.length === 0) return h("p", { class: "empty" }, empty);
  // As cards these would lose their roles.
  const [line, group] = [{ role: "row" }, { role: "rowgroup" }];
  const head = columns.map(([heading, , kind]) => h("th", { role: "columnheader", class: kind }, heading));
  const body = rows.map((row) =>
    h("tr", line, columns.map(([heading, content, kind]) => h("td", { role: "cell", class: kind, "data-label": heading }, content(row))))
  );
  const parts = [h("caption", {}, caption), h("thead", group, h("tr", line, head)), h("tbody", group, body)];
  return h("div", { class: "scroll" }, h("table", { role: "table" }, parts));
}

/** Terms with what they mean. */
export const facts = (...pairs) =>
  h("dl", {}, pairs.filter(Boolean).map(([term, ...values]) => h("div", {}, h("dt", {}, term), h("dd", {}, values))));

/** Lets a name wrap after each "/", which browsers otherwise treat as part of a word. */
export const wrappable = (name) => name.split(/(?=\/)/).map((part) => (part.startsWith("/") ? ["/", h("wbr"), part.slice(1)] : part));

export const field = (label, input) => h("label", {}, h("span", {}, label), input);

export const check = (label, name, checked) =>
  h("label", { class: "check" }, h("input", { type: "checkbox", name, value: "1", checked }), label);

/** Fields that few need, behind a line that opens them. */
export const folded = (label, ...fields) => h("details", {}, h("summary", {}, label), h("div", { class: "row" }, fields));

export const choice = (name, options, chosen) =>
  h("select", { name }, options.map(([value, text]) => h("option", { value, selected: value === chosen }, text)));

/** An address within the page. */
export function link(view, parameters = {}) {
  const given = Object.entries(parameters).filter(([, value]) => value !== undefined && value !== null && value !== "");
  return `#${view}${given.length ? `?${new URLSearchParams(given)}` : ""}`;
}

/** A row of fields. `onentries` gets what they have when the form is sent. */
export function query(onentries, ...children) {
  const onsubmit = (event) => {
    event.preventDefault();
    onentries(entries(form));
  };
  const form = h("form", { class: "row", onsubmit }, children);
  return form;
}

/** What a form has, without what is empty. */
export const entries = (form) => Object.fromEntries([...new FormData(form)].filter(([, value]) => value !== ""));

const unitSeconds = { "": 1, s: 1, m: 60, min: 60, h: 3600, d: 86400 };

/** Converts a duration such as `7d` to seconds. Any other value is returned unchanged. */
export function inSeconds(text) {
  const [, number, unit] = /^(\d+) *(|s|m|min|h|d)$/.exec(text ?? "") ?? [];
  return number ? String(Math.min(number * unitSeconds[unit], 4294967295)) : text;
}

/** The attributes of an input for `inSeconds`. */
export const durationAttributes = { pattern: "\\d+ *(s|m|min|h|d)?", placeholder: "90s, 15m, 12h, 7d" };

export function save(name, content, type = "text/plain") {
  const address = URL.createObjectURL(content instanceof Blob ? content : new Blob([content], { type }));
  h("a", { href: address, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(address), 1000);
}
