// Reads responses that do not end: logs and server-sent events.

/** Returns the lines of a response, in the groups in which they arrive. */
export async function* linesOf(response: Response): AsyncGenerator<string[]> {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  while (reader) {
    const { done, value } = await reader.read();
    if (done) break;
    const lines = (rest + value).split('\n');
    rest = lines.pop() ?? '';
    yield lines;
  }
  if (rest) yield [rest];
}

/** Returns the JSON in each server-sent event. */
export async function* eventsOf<T>(response: Response): AsyncGenerator<T> {
  for await (const lines of linesOf(response)) {
    for (const line of lines.filter((it) => it.startsWith('data:'))) yield JSON.parse(line.slice(5)) as T;
  }
}

export function pause(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

/** Runs `work` again whenever it ends or fails. Returns the function that stops it. */
export function repeat(work: (signal: AbortSignal) => Promise<void>, pauseMs: number): () => void {
  const stop = new AbortController();
  void (async () => {
    while (!stop.signal.aborted) {
      await work(stop.signal).catch(() => undefined);
      await pause(pauseMs);
    }
  })();
  return () => stop.abort();
}
