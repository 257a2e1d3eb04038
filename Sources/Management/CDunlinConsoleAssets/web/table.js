// A sortable table that keeps its order, focus and text selection when its rows are refreshed.

import { fill, h, keyOf } from "./dom.js";
import { emptyState } from "./ui.js";
import { words } from "./words.js";

const collator = new Intl.Collator(words.language, { numeric: true });
const isMissing = (value) => value === undefined || value === null || Number.isNaN(value);
const sortKey = (column) => column.key ?? column.heading;

/** Missing values come last in both directions. */
function compare(left, right, descending) {
  if (isMissing(left) || isMissing(right)) return isMissing(left) - isMissing(right);
  const order = typeof left === "string" || typeof right === "string" ? collator.compare(left, right) : (left > right) - (left < right);
  return descending ? -order : order;
}

/** Replaces only the cells that changed. Controls are always replaced, because their listeners refer to the old row. */
function patch(body, lines) {
  const existing = [...body.rows];
  lines.forEach((line, index) => {
    if (!existing[index]) return body.append(line);
    [...line.cells].forEach((cell, column) => {
      const old = existing[index].cells[column];
      if (!old.isEqualNode(cell) || cell.querySelector("button, input, select")) old.replaceWith(cell);
    });
  });
  for (const line of existing.slice(lines.length)) line.remove();
}

/**
 * A column is `{heading, cell, class, value, key, order}`.
 *
 * With `value`, the table sorts by the column itself. With `order` ("ascending", "descending" or "both"), the caller
 * does so in `onsort`.
 */
export function dataTable(caption, columns, { empty = words.noRows, sort, onsort } = {}) {
  let rows = [];
  // The roles are explicit because browsers drop them when the rows are laid out as cards.
  const headers = columns.map((column) => {
    const properties = { type: "button", class: "sort", "data-key": `sort ${caption} ${sortKey(column)}`, onclick: () => sortBy(column) };
    const content = column.value || column.order ? h("button", properties, column.heading) : h("span", {}, column.heading);
    return h("th", { role: "columnheader", class: column.class }, content);
  });
  const head = h("thead", { role: "rowgroup", class: columns.some((column) => column.value || column.order) && "sortable" }, h("tr", { role: "row" }, headers));
  const body = h("tbody", { role: "rowgroup" });
  const table = h("table", { role: "table", class: "data-table" }, h("caption", {}, caption), head, body);
  const placeholder = typeof empty === "string" ? emptyState(empty) : empty;
  const element = h("div", { class: "scroll" }, h("p", { class: "empty-state" }, words.loading));

  function sortBy(column) {
    const key = sortKey(column);
    let descending = sort?.key === key ? !sort.descending : /\bnumber\b/.test(column.class ?? "");
    if (column.order && column.order !== "both") descending = column.order === "descending";
    sort = { key, descending };
    update(rows);
    onsort?.(sort);
  }

  function update(newRows) {
    rows = newRows;
    const sorted = columns.find((column) => sortKey(column) === sort?.key);
    headers.forEach((header, index) => {
      if (columns[index] === sorted) header.setAttribute("aria-sort", sort.descending ? "descending" : "ascending");
      else header.removeAttribute("aria-sort");
    });
    const content = rows.length > 0 ? table : placeholder;
    if (element.firstChild !== content) fill(element, content);

    const focused = body.contains(document.activeElement) && document.activeElement;
    const focusedTitle = focused && titleOf(focused);
    const ordered = sorted?.value ? [...rows].sort((left, right) => compare(sorted.value(left), sorted.value(right), sort.descending)) : rows;
    const cells = (row) => columns.map((column) => h("td", { role: "cell", class: column.class, "data-label": column.heading }, column.cell(row)));
    patch(body, ordered.map((row) => h("tr", { role: "row" }, cells(row))));
    if (focused && document.activeElement !== focused) restoreFocus(focused, focusedTitle);
  }

  const titleOf = (control) => [...control.closest("tr").cells].find((cell) => cell.textContent)?.textContent;

  /** The focus must not move to a button of the same name in another row. */
  function restoreFocus(previous, title) {
    const similar = [...body.querySelectorAll(previous.localName)].filter((control) => keyOf(control) === keyOf(previous));
    const control = similar.find((control) => titleOf(control) === title) ?? (previous.matches("a, [data-key]") ? similar[0] : undefined);
    if (!control) element.tabIndex = -1;
    (control ?? element).focus({ preventScroll: true });
  }

  return { element, update };
}
