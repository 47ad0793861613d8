// Guesses a name for this device.

// The first match counts, because most browsers also name the systems and the browsers that they imitate.
const SYSTEMS = {
  iPhone: /iPhone/, iPad: /iPad/, Android: /Android/, Chromebook: /CrOS/, Mac: /Macintosh/, Windows: /Windows/,
  Linux: /Linux/,
};
const BROWSERS = {
  'Edge': /Edg(A|iOS)?\//, 'Opera': /OP[RT]\//, 'Samsung Internet': /SamsungBrowser/, 'Firefox': /Firefox|FxiOS/,
  'Chrome': /Chrome|CriOS/, 'Safari': /AppleWebKit/,
};

/** Returns a name such as "iPhone, Safari". */
export function guessDevice(): string {
  // Only its touch screen distinguishes an iPad from a Mac.
  const agent = navigator.userAgent.replace('Macintosh', navigator.maxTouchPoints > 0 ? 'iPad' : '$&');
  const nameIn = (table: Record<string, RegExp>) => Object.entries(table).find(([, it]) => it.test(agent))?.[0];
  return [nameIn(SYSTEMS), nameIn(BROWSERS)].filter(Boolean).join(', ') || 'Browser';
}
