// Packs a project as a tar archive, because browsers rename a downloaded `.env` and create no directories.
const BLOCK = 512;
const encoder = new TextEncoder();

/** Returns the blocks of a file, or of a directory if there is no text. */
function member(path: string, mode: number, text?: string) {
  const [header, content] = [new Uint8Array(BLOCK), encoder.encode(text)];
  const put = (at: number, size: number, value: string | number) => {
    const field = typeof value === 'string' ? value : value.toString(8).padStart(size - 1, '0');
    const { read } = encoder.encodeInto(field, header.subarray(at, at + size));
    if (read < field.length) throw new Error(`the path \`${path}\` is too long for an archive`);
  };
  const parents = path.split('/');
  put(0, 100, parents.pop() ?? '');
  put(100, 8, mode);
  put(124, 12, content.length);
  put(136, 12, Math.floor(Date.now() / 1000));
  put(148, 9, `        ${text === undefined ? 5 : 0}`);
  put(257, 8, 'ustar\x0000');
  put(345, 155, parents.join('/'));
  put(148, 8, header.reduce((sum, byte) => sum + byte));
  return [header, content, new Uint8Array(-content.length & (BLOCK - 1))];
}

/** Saves `NAME.tar`, with the modes that `scrapctl compose new` sets. */
export function downloadProject(name: string, files: Map<string, string>): void {
  const modeOf = (path: string, text: string) => (path === '.env' ? 0o600 : text.startsWith('#!') ? 0o755 : 0o644);
  const members = [...files].flatMap(([path, text]) => member(`${name}/${path}`, modeOf(path, text), text));
  saveFile(`${name}.tar`, [...member(name, 0o700), ...members, new Uint8Array(2 * BLOCK)]);
}

export function saveFile(name: string, parts: BlobPart[]): void {
  const href = URL.createObjectURL(new Blob(parts, { type: 'application/octet-stream' }));
  Object.assign(document.createElement('a'), { href, download: name }).click();
}
