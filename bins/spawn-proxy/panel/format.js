// Formats numbers, sizes and times for display. Pure.

/** 0 to 9,999 in full; 12.3k, 4.5M beyond. */
export function count(number) {
  if (number < 10_000) return Math.round(number).toLocaleString("en");
  const [unit, name] = number < 999_950 ? [1e3, "k"] : number < 999_950_000 ? [1e6, "M"] : [1e9, "G"];
  return `${(number / unit).toFixed(number / unit < 100 ? 1 : 0)}${name}`;
}

/** 812 B, 1.2 KiB, 34 MiB. */
export function bytes(number) {
  if (number < 1024) return `${number} B`;
  const power = Math.min(4, Math.floor(Math.log2(number) / 10));
  const value = number / 1024 ** power;
  return `${value.toFixed(value < 10 ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** 0.4 s, 12 s, 3 min, 2 h 5 min, 3 d. */
export function age(seconds) {
  if (seconds < 10) return `${seconds.toFixed(1)} s`;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  const minutes = Math.floor(seconds / 60);
  if (minutes < 120) return `${minutes} min`;
  const hours = Math.floor(minutes / 60);
  return hours < 48 ? `${hours} h ${minutes % 60} min` : `${Math.floor(hours / 24)} d`;
}

/** Shortens an error: drops the node's name, which is shown next to it, and OS error numbers. */
export function plainly(error, node) {
  const words = error.replaceAll(/ \(os error \d+\)/g, "").replace(`cannot connect to ${node}: `, "cannot connect: ");
  return words.startsWith(`${node} `) ? words.slice(node.length + 1) : words;
}

const two = (number) => String(number).padStart(2, "0");

/** The local time of day: 12:03:11. */
export function clock(date) {
  return [date.getHours(), date.getMinutes(), date.getSeconds()].map(two).join(":");
}

/** The time of day, with the date unless it is today's. */
export function when(text) {
  const date = new Date(text);
  if (Number.isNaN(date.getTime())) return "";
  const day = `${date.getFullYear()}-${two(date.getMonth() + 1)}-${two(date.getDate())}`;
  return date.toDateString() === new Date().toDateString() ? clock(date) : `${day} ${clock(date)}`;
}

/** 1 write, 2 writes. */
export function many(number, noun) {
  return `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
}
