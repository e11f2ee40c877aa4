// @ts-check
// Shows the values of all charts at the time under the pointer, or at the one that the arrow keys have chosen.
//
// The server draws the charts and writes the texts: `data-readings` has one for each step, separated by `|`.

/** The step that is shown, or -1. */
let shown = -1;

/** @param {EventTarget | null} target */
function plotOf(target) {
  const plot = target instanceof Element ? target.closest(".plot") : null;
  return plot instanceof HTMLElement ? plot : null;
}

/** @param {HTMLElement} plot */
function readingsOf(plot) {
  return (plot.dataset.readings ?? "").split("|");
}

/** @param {number} step */
function show(step) {
  shown = step;
  for (const plot of document.querySelectorAll(".plot")) {
    const [cursor, reading] = [plot.querySelector(".cursor"), plot.querySelector(".reading")];
    if (!(plot instanceof HTMLElement && cursor instanceof HTMLElement && reading instanceof HTMLElement)) continue;
    const readings = readingsOf(plot);
    cursor.hidden = reading.hidden = readings[step] === undefined;
    if (reading.hidden) continue;
    const at = new Date(Number(plot.dataset.start) + step * Number(plot.dataset.step));
    // Screen readers announce only the chart with the focus.
    reading.ariaLive = plot === document.activeElement ? "polite" : "off";
    const day = Number(plot.dataset.step) >= 3_600_000 ? `${at.toDateString().slice(4, 10)} ` : "";
    reading.textContent = `${day}${at.toTimeString().slice(0, 8)}\n${readings[step]}`;
    const x = ((step + 0.5) / readings.length) * plot.clientWidth;
    cursor.style.left = `${x}px`;
    reading.style.left = `${x > plot.clientWidth / 2 ? x - 8 - reading.offsetWidth : x + 8}px`;
  }
}

/** @param {PointerEvent} event */
function follow(event) {
  const plot = plotOf(event.target);
  const box = plot?.getBoundingClientRect();
  const step = plot && box ? Math.floor(((event.clientX - box.left) / box.width) * readingsOf(plot).length) : -1;
  if (step >= 0 || shown >= 0) show(step);
}

document.addEventListener("pointermove", follow);
document.addEventListener("pointerdown", follow);
document.addEventListener("focusout", (event) => {
  if (plotOf(event.target) && !plotOf(event.relatedTarget)) show(-1);
});

document.addEventListener("keydown", (event) => {
  const plot = plotOf(event.target);
  if (!plot || event.altKey || event.ctrlKey || event.metaKey) return;
  const last = readingsOf(plot).length - 1;
  /** @type {Record<string, number>} */
  const steps = {
    ArrowLeft: shown < 0 ? last : Math.max(shown - 1, 0),
    ArrowRight: shown < 0 ? last : Math.min(shown + 1, last),
    Home: 0,
    End: last,
    Escape: -1,
  };
  const step = steps[event.key];
  if (step === undefined) return;
  event.preventDefault();
  show(step);
});

export {};
