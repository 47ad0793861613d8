// A table that shows long lists in pages, and fewer columns on a phone.
import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import type { Reading } from '../live/resource';
import { Empty, Loaded } from './layout';

const PAGE_ROWS = 50;

export interface Column<T> {
  head: string;
  cell: (row: T) => ComponentChildren;
  /** `wide` hides the column on a phone, `num` aligns it right, `text` wraps it, and `buttons` hides its heading. */
  class?: string;
}

interface TableProps<T> {
  rows: T[];
  columns: (Column<T> | false)[];
  id: (row: T) => string;
  empty: ComponentChildren;
  pageRows?: number;
}

export function Table<T>({ rows, columns, id, empty, pageRows = PAGE_ROWS }: TableProps<T>) {
  const [limit, setLimit] = useState(pageRows);
  if (rows.length === 0) return <Empty>{empty}</Empty>;
  const shown = columns.filter((it) => it !== false);
  const head = (it: Column<T>) => (it.class === 'buttons' ? <span class="sr">{it.head}</span> : it.head);
  return (
    <div class="table">
      <table>
        <thead><tr>{shown.map((it) => <th key={it.head} class={it.class}>{head(it)}</th>)}</tr></thead>
        <tbody>
          {rows.slice(0, limit).map((row) => (
            <tr key={id(row)}>{shown.map((it) => <td key={it.head} class={it.class}>{it.cell(row)}</td>)}</tr>
          ))}
        </tbody>
      </table>
      {rows.length > limit && (
        <button type="button" class="more" onClick={() => setLimit(limit + 2 * PAGE_ROWS)}>
          Show more ({rows.length - limit} left)
        </button>
      )}
    </div>
  );
}

/** Shows the rows of a read, or why there are none. */
export function LoadedTable<T>({ from, ...table }: Omit<TableProps<T>, 'rows'> & { from: Reading<T[]> }) {
  return <Loaded from={from}>{(rows) => <Table rows={rows} {...table} />}</Loaded>;
}
