/**
 * A table that can be searched and sorted. It shows one page of rows, so its speed does not depend on their
 * number.
 */
import type { ComponentChildren, VNode } from 'preact';
import { useState } from 'preact/hooks';
import { WithCommands } from './parts.js';

export interface Column<Row> {
  readonly title: string;
  /** The table sorts by this, and searches in it if it is a text. */
  readonly value: (row: Row) => string | number;
  /** Default: the value. */
  readonly show?: (row: Row) => ComponentChildren;
  /** Its words can be longer than a line, so they may break. */
  readonly isLong?: boolean;
}

interface TableProps<Row> {
  /** What the rows are, in the plural. */
  readonly things: string;
  readonly rows: readonly Row[];
  readonly columns: readonly Column<Row>[];
  /** Needed if a row has buttons or links, so that the focus stays with its object when rows come and go. */
  readonly keyOf?: (row: Row) => string;
  /** Shown instead of a table without rows. */
  readonly empty: string;
}

interface Order {
  readonly title: string;
  readonly direction: 'ascending' | 'descending';
}

const PAGE_ROWS = 50;
/** A shorter table needs no search. */
const SEARCH_FROM_ROWS = 10;
const collator = new Intl.Collator('en', { numeric: true });

export function Table<Row>({ things, rows, columns, keyOf, empty }: TableProps<Row>): VNode {
  const [search, setSearch] = useState('');
  const [order, setOrder] = useState<Order | null>(null);
  const [wantedPage, setPage] = useState(0);
  if (rows.length === 0)
    return (
      <p class="card muted">
        <WithCommands text={empty} />
      </p>
    );
  const found = sorted(matching(rows, columns, search), columns, order);
  const page = Math.max(0, Math.min(wantedPage, Math.ceil(found.length / PAGE_ROWS) - 1));
  const onInput = ({ currentTarget }: { currentTarget: HTMLInputElement }) => {
    setSearch(currentTarget.value);
    setPage(0);
  };
  const label = `Search ${things}`;
  return (
    <>
      {(rows.length >= SEARCH_FROM_ROWS || search !== '') && (
        <div class="tools">
          <input type="search" aria-label={label} placeholder={label} value={search} onInput={onInput} />
          <Pages page={page} rows={found.length} goTo={setPage} />
        </div>
      )}
      <table aria-label={things}>
        <Head titles={columns.map(({ title }) => title)} order={order} sortBy={setOrder} />
        <tbody>
          {found.slice(page * PAGE_ROWS, (page + 1) * PAGE_ROWS).map((row) => (
            <tr key={keyOf?.(row)}>
              {columns.map(({ title, value, isLong, show = value }) => (
                <td data-title={title} class={isLong ? 'long' : undefined}>
                  <div>{show(row)}</div>
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </>
  );
}

function matching<Row>(rows: readonly Row[], columns: readonly Column<Row>[], search: string): Row[] {
  const words = search.toLowerCase().split(/\s+/);
  return rows.filter((row) => {
    const texts = columns.map(({ value }) => value(row)).filter((value) => typeof value === 'string');
    const text = texts.join(' ').toLowerCase();
    return words.every((word) => text.includes(word));
  });
}

function sorted<Row>(rows: Row[], columns: readonly Column<Row>[], order: Order | null): Row[] {
  const column = columns.find(({ title }) => title === order?.title);
  if (!column) return rows;
  const sign = order?.direction === 'ascending' ? 1 : -1;
  return rows.sort((oneRow, otherRow) => {
    const [one, other] = [column.value(oneRow), column.value(otherRow)];
    return sign * (typeof one === 'number' ? one - Number(other) : collator.compare(one, String(other)));
  });
}

interface HeadProps {
  readonly titles: readonly string[];
  readonly order: Order | null;
  readonly sortBy: (order: Order) => void;
}

function Head({ titles, order, sortBy }: HeadProps): VNode {
  const cells = titles.map((title) => {
    if (title === '') return <td />;
    const direction = order?.title === title ? order.direction : undefined;
    const sort = () => {
      sortBy({ title, direction: direction === 'ascending' ? 'descending' : 'ascending' });
    };
    return (
      <th aria-sort={direction}>
        <button onClick={sort}>{title}</button>
      </th>
    );
  });
  return (
    <thead>
      <tr>{cells}</tr>
    </thead>
  );
}

function Pages({ page, rows, goTo }: { page: number; rows: number; goTo: (page: number) => void }): VNode {
  if (rows <= PAGE_ROWS) return <span class="muted">{rows} found</span>;
  const last = Math.min(rows, (page + 1) * PAGE_ROWS);
  const moveBy = (step: number) => () => {
    goTo(page + step);
  };
  return (
    <span class="buttons">
      <span class="muted">
        {page * PAGE_ROWS + 1} to {last} of {rows}
      </span>
      <button disabled={page === 0} onClick={moveBy(-1)}>
        Previous
      </button>
      <button disabled={last === rows} onClick={moveBy(1)}>
        Next
      </button>
    </span>
  );
}
