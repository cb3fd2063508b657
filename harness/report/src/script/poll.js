// Asks the server for news again and again, at a pace that leaves the machine to the test that it shares it with.

const PAUSE_MIN_MS = 1_000;
/** The pause is this many times longer than an update. */
const PAUSE_FACTOR = 10;
/** One slow update on a busy machine must not freeze the page. */
const PAUSE_MAX_MS = 15_000;

/**
 * Calls `update` after each pause, until the page is left.
 * @param {() => Promise<void>} update
 */
export function poll(update, pause = PAUSE_MIN_MS) {
  setTimeout(async () => {
    const begin = performance.now();
    await update();
    poll(update, Math.min(PAUSE_MAX_MS, Math.max(PAUSE_MIN_MS, PAUSE_FACTOR * (performance.now() - begin))));
  }, pause);
}
