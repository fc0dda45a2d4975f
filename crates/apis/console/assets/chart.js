// Time series as stacked bars or as lines.

import { h, svg } from "./dom.js";
import { localTime, sum } from "./format.js";

const [WIDTH, HEIGHT, LEFT, RIGHT, TOP, BOTTOM] = [560, 210, 72, 8, 10, 24];

/** The smallest round number that is at least `value`, for units that step by `base`. */
function ceiling(value, base) {
  const unit = base ** Math.floor(Math.log(value) / Math.log(base));
  return unit * [1, 2, 4, 8, 12, 20, 40, 60, 100, 200, 400, 600, 800, base].find((step) => step * unit >= value);
}

/** `times` are the starts of equal intervals. Each series is `{ name, values }`, with null where there is no value. */
export function chart(label, times, series, { isBars, format, base = 1000 }) {
  const heights = times.map((_, n) => (isBars ? sum(series, (one) => one.values[n]) : Math.max(0, ...series.map((one) => one.values[n] ?? 0))));
  const top = ceiling(Math.max(...heights, 4), base);
  const step = (WIDTH - LEFT - RIGHT) / times.length;
  const x = (n) => LEFT + (n + 0.5) * step;
  const y = (value) => HEIGHT - BOTTOM - (value / top) * (HEIGHT - TOP - BOTTOM);
  const isLong = times.at(-1) - times[0] > 2 * 86_400_000;

  const levels = [0, 1, 2, 3, 4].map((n) => (top * n) / 4).map((value) => [
    svg("line", { x1: LEFT, x2: WIDTH - RIGHT, y1: y(value), y2: y(value) }),
    svg("text", { x: LEFT - 8, y: y(value) + 4, "text-anchor": "end" }, format(value)),
  ]);
  const every = Math.ceil(times.length / 6);
  const ticks = times.map((start, n) => n % every === Math.floor(every / 2)
    && svg("text", { x: x(n), y: HEIGHT - 6, "text-anchor": "middle" }, localTime(start).slice(...(isLong ? [5, 10] : [11, 16]))));

  const stacked = times.map(() => 0);
  const marks = series.map(({ name, values }, index) => {
    const points = values.flatMap((value, n) => (value == null ? [] : [[n, value]]));
    const mark = ([n, value]) => {
      const title = svg("title", null, `${name}, ${localTime(times[n])}: ${format(value)}`);
      if (!isBars) return svg("circle", { cx: x(n), cy: y(value), r: 3 }, title);
      stacked[n] += value;
      return svg("rect", { x: x(n) - step * 0.38, width: step * 0.76, y: y(stacked[n]), height: y(0) - y(value), rx: 1 }, title);
    };
    const line = !isBars && svg("polyline", { points: points.map(([n, value]) => `${x(n)},${y(value)}`).join(" ") });
    return svg("g", { class: `series-${index}` }, line, points.map(mark));
  });
  return h("figure.stack.tight", null,
    svg("svg", { class: "chart", viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: "img", "aria-label": label }, levels, ticks, marks),
    h("figcaption.row.legend", null, series.map(({ name }, index) => h(`span.series-${index}`, null, name))));
}
