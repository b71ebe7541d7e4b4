/**
 * Draws a terminal session as an SVG that plays it at a reader's pace. Without animations, it shows the whole
 * session.
 */

export interface Exchange {
  readonly command: string;
  readonly output: string;
}

const [CHARACTER_PX, LINE_PX, MARGIN_PX] = [8.5, 20, 18];
const STEP_SECONDS = 1.1;
/** The complete session stays for this long, at the start of each round. */
const REST_SECONDS = 7;

const escape = (text: string) => text.replaceAll('&', '&amp;').replaceAll('<', '&lt;');

export function drawSession(prompt: string, session: readonly Exchange[]): string {
  const steps = session.flatMap(({ command, output }) => [
    [`${prompt} ${command}`],
    output.split('\n').filter(Boolean),
  ]);
  const lines = steps.flatMap((texts, step) => texts.map((text) => ({ text, step })));
  const seconds = REST_SECONDS + STEP_SECONDS * steps.length;
  const percentAt = (step: number) => ((100 * (REST_SECONDS + STEP_SECONDS * step)) / seconds).toFixed(1);
  const animations = steps.map((_, step) => {
    const name = `step${String(step)}`;
    const frames = `@keyframes ${name} { ${percentAt(0)}% { opacity: 0 } ${percentAt(step)}% { opacity: 1 } }`;
    return `${frames} .${name} { animation: ${name} ${seconds.toFixed(1)}s step-end infinite }`;
  });
  const texts = lines.map(({ text, step }, row) => {
    const typed = `<tspan fill="#58cf8b">${prompt}</tspan><tspan fill="#fff">${escape(text.slice(prompt.length))}</tspan>`;
    const place = `x="${String(MARGIN_PX)}" y="${String(MARGIN_PX + LINE_PX * (row + 0.75))}"`;
    return `<text class="step${String(step)}" ${place}>${step % 2 === 0 ? typed : escape(text)}</text>`;
  });
  const width = String(2 * MARGIN_PX + CHARACTER_PX * Math.max(...lines.map(({ text }) => text.length)));
  const height = String(2 * MARGIN_PX + LINE_PX * lines.length);
  return `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" viewBox="0 0 ${width} ${height}">
<style>
text { font: 14px ui-monospace, Menlo, Consolas, monospace; fill: #aab4c3; white-space: pre }
@media (prefers-reduced-motion: no-preference) {
${animations.join('\n')}
}
</style>
<rect width="100%" height="100%" rx="8" fill="#181e28"/>
${texts.join('\n')}
</svg>
`;
}
