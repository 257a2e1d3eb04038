// Components shared by all views. A tone is "good", "warn", "bad", "info" or undefined.

import { fill, h, svg } from "./dom.js";
import { words } from "./words.js";

const circle = (x, y, radius) => `M${x - radius} ${y}a${radius} ${radius} 0 1 0 ${2 * radius} 0a${radius} ${radius} 0 1 0 ${-2 * radius} 0`;

/** Outlines on a 24 by 24 grid. */
const icons = {
  overview: "M4 4h6v9H4zM14 4h6v4h-6zM14 12h6v8h-6zM4 17h6v3H4z",
  alerts: "M4 17h16l-2-3v-4a6 6 0 0 0-12 0v4zM10 21h4",
  find: `${circle(10.5, 10.5, 6.5)}M15.5 15.5 20 20`,
  clients: "M6 6h12v12H6zM10 3v3M14 3v3M10 18v3M14 18v3M3 10h3M3 14h3M18 10h3M18 14h3",
  subscriptions: `M5 4a15 15 0 0 1 15 15M5 11a8 8 0 0 1 8 8${circle(6, 18, 1)}`,
  topics: "M4 3h8v4H4zM13 10h7v4h-7zM13 17h7v4h-7zM7 7v12h6M7 12h6",
  retained: "M6 4h12v16l-6-4-6 4z",
  publish: "M20 4 3 11l7 3 3 7zM20 4 10 14",
  bridges: "M4 8h16l-4-4M20 16H4l4 4",
  stations: `M12 11 8 21M12 11l4 10M9.5 17h5M7 4a7 7 0 0 0 0 10M17 4a7 7 0 0 1 0 10${circle(12, 9, 2)}`,
  access: "M5 11h14v9H5zM8 11V8a4 4 0 0 1 8 0v3",
  log: "M5 3h14v18H5zM9 8h6M9 12h6M9 16h3",
  node: "M4 4h16v6H4zM4 14h16v6H4zM7 7h1M7 17h1",
  check: "M5 13l4 4L19 7",
  warning: "M12 3 2 20h20zM12 10v4M12 17v.1",
  info: `${circle(12, 12, 9)}M12 11v5M12 8v.1`,
  close: "M6 6l12 12M18 6 6 18",
  pause: "M8 5v14M16 5v14",
  play: "M7 5v14l12-7z",
  copy: "M9 9h11v11H9zM5 15H4V4h11v1",
  download: "M12 4v11M7 10l5 5 5-5M5 20h14",
  "chevron-left": "M15 6l-6 6 6 6",
  empty: "M3 13l3-8h12l3 8v6H3zM3 13h5l1 2h6l1-2h5",
  logout: "M10 4H4v16h6M10 12h11M17 8l4 4-4 4",
  auto: `${circle(12, 12, 8)}M12 4v16M14 5v14M16 6v12M18 8v8`,
  light: `${circle(12, 12, 4)}M12 2v2M12 20v2M2 12h2M20 12h2M5 5l1 1M18 18l1 1M5 19l1-1M18 6l1-1`,
  dark: "M20 14A8.3 8.3 0 1 1 10 4a7.5 7.5 0 0 0 10 10",
};

const classes = (...names) => names.filter(Boolean).join(" ");

export const icon = (name) => svg("svg", { class: "icon", viewBox: "0 0 24 24", "aria-hidden": "true" }, svg("path", { d: icons[name] }));

/** The heading of a view. `back` is the text and address of a link to the parent view. */
export const pageHeader = (title, { description, badges, actions, back } = {}) =>
  h(
    "div",
    { class: "page-header" },
    h(
      "div",
      { class: "page-heading" },
      back && h("a", { class: "page-back", href: back[1] }, icon("chevron-left"), back[0]),
      h("div", { class: "actions" }, h("h1", {}, title), badges),
      description && h("p", { class: "weak" }, description)
    ),
    actions && h("div", { class: "actions" }, actions)
  );

/** A `flush` card has no padding, which suits a table. */
export const card = (title, options, ...children) =>
  h(
    "section",
    { class: classes("card", options?.flush && "flush", options?.class) },
    (title || options?.actions) &&
      h("div", { class: "card-header" }, title && h("h2", {}, title), options?.actions && h("div", { class: "actions" }, options.actions)),
    children
  );

export const stats = (...tiles) => h("div", { class: "stats" }, tiles);

export const stat = (label, value, { detail, tone, href } = {}) =>
  h(
    href ? "a" : "div",
    { class: "stat", href, "data-key": label },
    h("span", { class: "stat-label" }, label),
    h("strong", { class: classes("stat-value", tone) }, value),
    detail && h("span", { class: "stat-detail" }, detail)
  );

export const badge = (text, tone) => h("span", { class: classes("badge", tone) }, text);

/** Buttons of which one is selected. `mark` sets the attributes that show the selection. */
function exclusiveButtons(options, chosen, onchoose, mark) {
  const select = (value) => buttons.forEach((button, index) => mark(button, options[index][0] === value));
  const buttons = options.map(([value, text]) => {
    const onclick = () => {
      select(value);
      onchoose(value);
    };
    return h("button", { type: "button", "data-key": `option ${value}`, onclick }, text);
  });
  select(chosen);
  return buttons;
}

export function tabs(label, options, chosen, onchoose) {
  const buttons = exclusiveButtons(options, chosen, onchoose, (button, isSelected) => {
    button.setAttribute("role", "tab");
    button.setAttribute("aria-selected", isSelected);
    button.tabIndex = isSelected ? 0 : -1;
  });
  function onkeydown(event) {
    const index = buttons.indexOf(event.target);
    const next = { ArrowLeft: index - 1, ArrowRight: (index + 1) % buttons.length, Home: 0, End: -1 }[event.key];
    if (next === undefined || event.altKey || event.metaKey) return;
    event.preventDefault();
    buttons.at(next).focus();
    buttons.at(next).click();
  }
  return h("div", { class: "tabs", role: "tablist", "aria-label": label, onkeydown }, buttons);
}

export function segmented(label, options, chosen, onchoose) {
  const buttons = exclusiveButtons(options, chosen, onchoose, (button, isSelected) => button.setAttribute("aria-pressed", isSelected));
  return h("div", { class: "segmented", role: "group", "aria-label": label }, buttons);
}

export const emptyState = (title, text, { icon: name = "empty", action } = {}) =>
  h("div", { class: "empty-state" }, icon(name), h("strong", {}, title), text && h("p", {}, text), action && h("div", { class: "actions" }, action));

/** One note for each node whose data is missing from a response. */
export const missingNotes = (missing = []) => missing.map(({ name, answer }) => h("p", { class: "note" }, words.incomplete(name, answer)));

async function copy(text, button) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text).then(() => true, () => false);
  // The Clipboard API is unavailable over plain HTTP.
  const source = h("textarea", { class: "visually-hidden", readonly: true }, text);
  button.after(source);
  source.select();
  const isCopied = document.execCommand("copy");
  source.remove();
  button.focus();
  return isCopied;
}

export function copyButton(read, label = words.copy.label) {
  async function onclick() {
    fill(button, (await copy(read(), button)) ? [icon("check"), words.copy.done] : [icon("warning"), words.copy.failed]);
    setTimeout(() => fill(button, icon("copy"), label), 1500);
  }
  const button = h("button", { type: "button", class: "small", "data-key": label, onclick }, icon("copy"), label);
  return button;
}
