// Connects a terminal to a grain over a WebSocket. This module is loaded on demand.
// Both directions carry frames: the kind (1 byte), the length (4 bytes, big endian) and the payload.
import { FitAddon } from '@xterm/addon-fit';
import { Terminal } from '@xterm/xterm';
import '@xterm/xterm/css/xterm.css';
import type { ShownProblem } from '../api/client';
import type { Schemas } from '../api/types';

const HEAD_BYTES = 5;
const INPUT_BYTES = 4096;
const [INPUT, RESIZE, END] = [1, 2, 3];
const FONT = '"JetBrains Mono", ui-monospace, monospace';

export interface SessionTarget {
  grain: string;
  route: 'exec' | 'console';
  service?: string;
}

export interface SessionEnd {
  status?: number | null;
  problem?: ShownProblem;
}

function frame(kind: number, payload: Uint8Array): Uint8Array<ArrayBuffer> {
  const bytes = new Uint8Array(HEAD_BYTES + payload.length);
  bytes[0] = kind;
  new DataView(bytes.buffer).setUint32(1, payload.length);
  bytes.set(payload, HEAD_BYTES);
  return bytes;
}

/** Returns a function that takes the bytes of a response in any pieces, and reports each complete frame. */
function frameReader(onFrame: (kind: number, payload: Uint8Array) => void): (piece: Uint8Array) => void {
  let rest = new Uint8Array();
  return (piece) => {
    const bytes = new Uint8Array(rest.length + piece.length);
    bytes.set(rest);
    bytes.set(piece, rest.length);
    const view = new DataView(bytes.buffer);
    let at = 0;
    while (at + HEAD_BYTES <= bytes.length) {
      const end = at + HEAD_BYTES + view.getUint32(at + 1);
      if (end > bytes.length) break;
      onFrame(view.getUint8(at), bytes.subarray(at + HEAD_BYTES, end));
      at = end;
    }
    rest = bytes.slice(at);
  };
}

function firstLine({ route, service }: SessionTarget, terminal: Terminal): string {
  const window = { rows: terminal.rows, columns: terminal.cols };
  const shell: Schemas['ExecBody'] = {
    command: ['/bin/sh', '-l'], env: { TERM: 'xterm-256color' }, tty: true, service,
  };
  return `${JSON.stringify(route === 'exec' ? { ...shell, window } : { window })}\n`;
}

function connect(terminal: Terminal, target: SessionTarget, onEnd: (end: SessionEnd) => void): WebSocket {
  const socket = new WebSocket(`${location.origin.replace(/^http/, 'ws')}/v1/grains/${target.grain}/${target.route}`);
  const encoder = new TextEncoder();
  const send = (bytes: Uint8Array<ArrayBuffer>) => socket.readyState === WebSocket.OPEN && socket.send(bytes);
  let hasEnded = false;
  const end = (how: SessionEnd) => {
    if (!hasEnded) onEnd(how);
    hasEnded = true;
  };
  const read = frameReader((kind, payload) => {
    if (kind !== END) {
      terminal.write(payload);
      return;
    }
    const { status, error } = JSON.parse(new TextDecoder().decode(payload)) as Schemas['ExecEnd'];
    end({ status, problem: error ? { status: 0, detail: error } : undefined });
  });

  socket.binaryType = 'arraybuffer';
  socket.onopen = () => send(encoder.encode(firstLine(target, terminal)));
  socket.onmessage = ({ data }: MessageEvent<string | ArrayBuffer>) =>
    typeof data === 'string' ? end({ problem: JSON.parse(data) as ShownProblem }) : read(new Uint8Array(data));
  socket.onclose = () => end({ problem: { status: 0, detail: 'the connection to the grain is closed' } });
  terminal.onData((text) => {
    const bytes = encoder.encode(text);
    for (let at = 0; at < bytes.length; at += INPUT_BYTES) send(frame(INPUT, bytes.subarray(at, at + INPUT_BYTES)));
  });
  terminal.onResize(({ rows, cols }) => send(frame(RESIZE, Uint8Array.of(rows >> 8, rows, cols >> 8, cols))));
  return socket;
}

/** Shows a session in `box` until `stop` is aborted. */
export async function attach(
  box: HTMLElement, target: SessionTarget, stop: AbortSignal, onEnd: (end: SessionEnd) => void,
): Promise<void> {
  // The terminal measures its characters once.
  await document.fonts.load(`13px ${FONT}`);
  if (stop.aborted) return;
  const theme = { background: '#0c0e10', foreground: '#eceeef' };
  const terminal = new Terminal({ fontFamily: FONT, fontSize: 13, theme, minimumContrastRatio: 4.5 });
  const fit = new FitAddon();
  terminal.loadAddon(fit);
  terminal.open(box);
  terminal.attachCustomKeyEventHandler((event) => !(event.key === 'Tab' && event.shiftKey));
  fit.fit();
  terminal.focus();
  const socket = connect(terminal, target, onEnd);
  const observer = new ResizeObserver(() => fit.fit());
  observer.observe(box);
  stop.addEventListener('abort', () => {
    observer.disconnect();
    socket.close();
    terminal.dispose();
  });
}
