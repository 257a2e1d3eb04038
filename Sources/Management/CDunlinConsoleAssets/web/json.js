// Formats and flattens JSON from its source text, which keeps large numbers and the order of keys exact.

const tokenPattern = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/g;
const [indentMax, pathMax] = [20, 500];

export function isJSON(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

function childPath({ path, isArray, index }, key) {
  if (path === undefined) return undefined;
  let step = `[${index}]`;
  if (!isArray) {
    const name = JSON.parse(key);
    step = /^[^.[\]]+$/.test(name) ? `${path && "."}${name}` : `[${key}]`;
  }
  return path.length + step.length > pathMax ? undefined : path + step;
}

function typeOf(token) {
  if (token[0] === '"') return "string";
  if (/^[-\d]/.test(token)) return "number";
  return /^[a-z]/.test(token) ? "literal" : "empty";
}

/**
 * Splits valid JSON into at most `limit` lines of { indent, key, token, comma }.
 * Leaves also have a `type`, and a `path` unless it is too long.
 */
export function jsonLines(text, limit) {
  const [lines, open] = [[], []];
  const indent = () => Math.min(open.length, indentMax);
  let key;
  for (const [token] of text.matchAll(tokenPattern)) {
    if (token === ":") continue;
    if (lines.length >= limit) return { lines, isPartial: true };
    const parent = open.at(-1);
    if (token === ",") {
      lines.at(-1).comma = true;
      parent.index += 1;
    } else if (token === "}" || token === "]") {
      open.pop();
      lines.push({ indent: indent(), token });
    } else if (parent && !parent.isArray && key === undefined) {
      key = token;
    } else {
      const path = parent ? childPath(parent, key) : "";
      if (token === "{" || token === "[") {
        lines.push({ indent: indent(), key, token });
        open.push({ path, isArray: token === "[", index: 0 });
      } else {
        const type = typeOf(token);
        lines.push({ indent: indent(), key, token: type === "empty" ? token[0] + token.at(-1) : token, type, path });
      }
      key = undefined;
    }
  }
  return { lines, isPartial: false };
}
