// A plot shows how a figure went over the last quarter of an hour.

const namespace = "http://www.w3.org/2000/svg";

function shape(name, attributes, text) {
  const s = document.createElementNS(namespace, name);
  for (const [key, value] of Object.entries(attributes)) s.setAttribute(key, value);
  if (text !== undefined) s.textContent = text;
  return s;
}

const round = (value) => (value >= 10 || Number.isInteger(value) ? Math.round(value).toLocaleString("en") : value.toFixed(1));

// top returns a round number that is no less than the value.
function top(value) {
  const unit = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return [1, 2, 5, 10].map((n) => n * unit).find((n) => n >= value);
}

export class Plot {
  // peaks says that each value is the peak of several readings. bound, if it is given, says why they are only lower bounds.
  constructor(title, { peaks, bound } = {}) {
    this.title = title;
    this.peaks = peaks;
    this.mark = bound ? "≥ " : "";
    this.now = document.createElement("output");
    this.now.ariaLive = "off"; // or each reading would be read out
    this.svg = shape("svg", { role: "img", "aria-label": title });
    const caption = document.createElement("figcaption");
    caption.append(Object.assign(document.createElement("span"), { textContent: title }), this.now);
    this.figure = document.createElement("figure");
    this.figure.title = bound ?? "";
    this.figure.append(caption, this.svg);
    this.svg.addEventListener("pointermove", (e) => { this.pointer = e.offsetX; this.draw(); });
    this.svg.addEventListener("pointerleave", () => { this.pointer = undefined; this.draw(); });
    new ResizeObserver(() => this.draw()).observe(this.svg);
  }

  // show draws values of equal steps, in ms, the last of which ends at a time. null: not known.
  // marks has how many locks were lost in each step. newest is the newest reading, if there is one.
  show(values, { marks, newest, step, end }) {
    Object.assign(this, { values, marks, newest, step, end });
    this.draw();
  }

  // asOf says at which time of day the newest value was read. "": just now.
  asOf(time) {
    if (time === this.time) return;
    this.time = time;
    this.draw();
  }

  draw() {
    const { values, marks, step, end, svg } = this;
    const width = svg.clientWidth, height = svg.clientHeight - 16; // below that are the times
    if (!values || width === 0) return;
    const most = Math.max(0, ...values), ceiling = top(most);
    const x = (i) => (i + 0.5) * width / values.length, y = (v) => height - v / ceiling * (height - 14);
    const parts = [];
    for (let i = 0; i < values.length; i++) {
      if (values[i] === null) continue;
      const begin = i;
      while (i + 1 < values.length && values[i + 1] !== null) i++;
      const points = values.slice(begin, i + 1).map((v, n) => `${x(begin + n).toFixed(1)} ${y(v).toFixed(1)}`);
      if (begin === i) points.push(`${(x(i) + 1.5).toFixed(1)} ${y(values[i]).toFixed(1)}`);
      parts.push(shape("path", { class: "area", d: `M${x(begin)} ${height}L${points.join("L")}V${height}Z` }));
      parts.push(shape("path", { class: "line", d: `M${points.join("L")}` }));
    }
    const rule = (at) => shape("line", { class: "rule", x1: 0, x2: width, y1: at, y2: at });
    parts.unshift(rule(height), rule(y(ceiling)));
    parts.push(shape("text", { x: 0, y: 10 }, round(ceiling)));
    for (const minutes of width < 250 ? [15] : [15, 10, 5]) {
      const at = width - minutes * 60000 / step * width / values.length;
      parts.push(shape("text", { x: at, y: height + 13, "text-anchor": at < 20 ? "start" : "middle" }, `−${minutes} min`));
    }
    parts.push(shape("text", { x: width, y: height + 13, "text-anchor": "end" }, this.time ? new Date(end).toLocaleTimeString("en-GB") : "now"));
    let lost = 0;
    marks?.forEach((n, i) => {
      if (n > 0) parts.push(shape("line", { class: "loss", x1: x(i), x2: x(i), y1: height, y2: height - 12 }));
      lost += n;
    });

    let says = Number.isFinite(this.newest) ? `${this.mark}${round(this.newest)} ${this.time ? `at ${this.time}` : "now"}` : "not known";
    let summary = values.every((v) => v === null) ? says : `${says}, peak ${this.mark}${round(most)}`;
    if (marks) summary += `; ${lost} locks lost`;
    if (this.pointer !== undefined) {
      const i = Math.min(values.length - 1, Math.max(0, Math.floor(this.pointer / width * values.length)));
      const time = new Date(end - (values.length - i) * step).toLocaleTimeString("en-GB");
      parts.push(shape("line", { class: "here", x1: x(i), x2: x(i), y1: 0, y2: height }));
      says = `${time}: ${values[i] === null ? "not known" : `${this.peaks ? "peak " : ""}${this.mark}${round(values[i])}`}${marks?.[i] ? `, ${marks[i]} lost` : ""}`;
    }
    svg.replaceChildren(...parts);
    svg.setAttribute("aria-label", `${this.title}: ${summary}`);
    if (this.now.textContent !== says) this.now.textContent = says;
  }
}
