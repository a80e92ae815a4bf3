// Charts of the last few minutes, as SVG paths.

import { WINDOW_SECONDS } from "./state.js";

const SVG = "http://www.w3.org/2000/svg";
const HEIGHT = 40;
// A gap this long between samples breaks the line.
const GAP_SECONDS = 4;
const SHORTEST_SECONDS = 15;

/** The time span to chart, in seconds: back to the first sample, so that a new chart soon fills its width. */
export function reach(samples, now = Date.now()) {
  const known = samples.length ? (now - samples[0].at) / 1000 : 0;
  return Math.min(WINDOW_SECONDS, Math.max(SHORTEST_SECONDS, known));
}

/**
 * Draws `series` (keys of the samples) into `svg` on one scale, and returns its maximum. Points within
 * `grain` seconds are merged into the highest, so that no peak is lost.
 */
export function draw(svg, samples, series, { now = Date.now(), grain = 3, area = false } = {}) {
  if (!svg.hasAttribute("viewBox")) prepare(svg, series, area);
  // The scale goes to at least 10, so that noise does not look like a peak.
  const most = Math.max(0, ...samples.flatMap((sample) => series.map((name) => sample[name])));
  const top = Math.max(10, most);
  const scale = WINDOW_SECONDS / reach(samples, now) / 1000;
  svg.classList.toggle("flat", most === 0);
  const paths = svg.querySelectorAll("path");
  series.forEach((name, place) => {
    const points = thin(samples, name, now, { grain, top, scale });
    paths[area ? place * 2 : place].setAttribute("d", line(points));
    if (area) paths[place * 2 + 1].setAttribute("d", filled(points));
  });
  return top;
}

function prepare(svg, series, area) {
  svg.setAttribute("viewBox", `0 0 ${WINDOW_SECONDS} ${HEIGHT}`);
  svg.setAttribute("preserveAspectRatio", "none");
  for (const name of series) {
    for (const kind of area ? ["line", "area"] : ["line"]) {
      const path = document.createElementNS(SVG, "path");
      path.setAttribute("class", `${kind} ${name}`);
      svg.append(path);
    }
  }
}

/** Runs of [x, y] points, split where samples are missing. */
function thin(samples, name, now, { grain, top, scale }) {
  const pieces = [];
  let [piece, bucket, before] = [null, null, null];
  for (const sample of samples) {
    const x = WINDOW_SECONDS - (now - sample.at) * scale;
    const y = HEIGHT - 1 - (sample[name] / top) * (HEIGHT - 3);
    if (before === null || sample.at - before > GAP_SECONDS * 1000) pieces.push((piece = []));
    const own = Math.floor(sample.at / 1000 / grain);
    const last = piece.at(-1);
    if (last && own === bucket) last[1] = Math.min(last[1], y);
    else piece.push([x, y]);
    [bucket, before] = [own, sample.at];
  }
  // End at the newest sample, so that the last point moves smoothly and not in steps.
  const newest = pieces.at(-1)?.at(-1);
  if (newest && before !== null) newest[0] = WINDOW_SECONDS - (now - before) * scale;
  return pieces;
}

const at = ([x, y]) => `${x.toFixed(1)} ${y.toFixed(1)}`;

const line = (pieces) => pieces.map((piece) => `M${piece.map(at).join("L")}`).join("");

const filled = (pieces) =>
  pieces.map((piece) => `M${piece[0][0].toFixed(1)} ${HEIGHT}L${piece.map(at).join("L")}V${HEIGHT}Z`).join("");
