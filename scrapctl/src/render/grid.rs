//! Formats rows and columns as a table, as CSV, or as a list of names.

use comfy_table::presets::NOTHING;
use comfy_table::{Cell as TableCell, CellAlignment, ContentArrangement, Table};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

use super::text::{LocalClock, Theme, Tone, clean, short_size};
use crate::cli::ListArgs;
use crate::failure::{CommandFailure, Result, did_you_mean};

/// A column. Its key must not change: it is the header in CSV and the argument of `--columns` and `--sort`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Column {
    /// The header in tables.
    pub(crate) title: &'static str,
    /// The header in CSV, with the unit of the raw value.
    pub(crate) key: &'static str,
    /// Whether the column is only shown with `-o wide`.
    pub(crate) wide: bool,
    /// Whether the column is aligned to the right, as numbers are.
    pub(crate) right: bool,
}

impl Column {
    /// Creates a column that is always shown.
    pub(crate) const fn new(title: &'static str, key: &'static str) -> Self {
        Self { title, key, wide: false, right: false }
    }

    /// Shows the column only with `-o wide`.
    pub(crate) const fn wide(self) -> Self {
        Self { wide: true, ..self }
    }

    /// Aligns the column to the right.
    pub(crate) const fn align_right(self) -> Self {
        Self { right: true, ..self }
    }
}

/// A value with its text for tables and its raw form for CSV.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cell {
    text: String,
    raw: String,
    tone: Tone,
}

impl Cell {
    /// Creates a cell with the same text for tables and CSV.
    pub(crate) fn new(text: impl AsRef<str>) -> Self {
        let raw = text.as_ref().to_owned();
        Self { text: clean(&raw), raw, tone: Tone::Plain }
    }

    /// Creates a cell with different texts for tables and CSV.
    pub(crate) fn raw(text: impl AsRef<str>, raw: impl ToString) -> Self {
        Self { text: clean(text.as_ref()), raw: raw.to_string(), tone: Tone::Plain }
    }

    /// Creates an empty cell: a dash in tables, an empty field in CSV.
    pub(crate) fn empty(theme: Theme) -> Self {
        Self { text: theme.dash().to_owned(), raw: String::new(), tone: Tone::Dim }
    }

    /// Creates a cell with the text of a value, or an empty one.
    pub(crate) fn optional(value: Option<impl ToString>, theme: Theme) -> Self {
        value.map_or_else(|| Self::empty(theme), |value| Self::new(value.to_string()))
    }

    /// Creates a cell with a text, or an empty cell if the text is empty.
    pub(crate) fn or_empty(text: String, theme: Theme) -> Self {
        if text.is_empty() { Self::empty(theme) } else { Self::new(text) }
    }

    /// Creates a cell with a local time, or an empty one.
    pub(crate) fn time(at: Option<Timestamp>, clock: &LocalClock, theme: Theme) -> Self {
        at.map_or_else(|| Self::empty(theme), |at| Self::raw(clock.format_time(at), at))
    }

    /// Creates a cell with a size, or an empty one.
    pub(crate) fn size(size: Option<Bytes>, theme: Theme) -> Self {
        size.map_or_else(|| Self::empty(theme), |size| Self::raw(short_size(size), size.get()))
    }

    /// Sets the tone.
    pub(crate) fn tone(self, tone: Tone) -> Self {
        Self { tone, ..self }
    }
}

/// Rows of cells. The first column is the name.
#[derive(Debug, Clone)]
pub(crate) struct Grid {
    columns: Vec<Column>,
    rows: Vec<Vec<Cell>>,
}

impl Grid {
    /// Creates a grid with these columns and rows.
    pub(crate) fn new(columns: &[Column], rows: Vec<Vec<Cell>>) -> Self {
        Self { columns: columns.to_vec(), rows }
    }

    /// Marks all states as unknown if `old`: without a leader, grains may have been stopped since.
    pub(crate) fn with_states(mut self, old: bool) -> Self {
        let Some(at) = self.columns.iter().position(|column| old && column.key == "state") else {
            return self;
        };
        for cell in self.rows.iter_mut().filter_map(|row| row.get_mut(at)) {
            *cell = Cell::new("unknown").tone(Tone::Dim);
        }
        self
    }

    /// Returns whether there are no rows.
    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns a table without borders. Columns are separated by two spaces and never truncated.
    pub(crate) fn table(&self, list: &ListArgs, wide: bool, theme: Theme) -> Result<String> {
        let chosen = self.select_columns(list, |column| wide || !column.wide)?;
        let rows = self.sorted_rows(list)?;
        let mut table = Table::new();
        table.load_style(NOTHING).set_content_arrangement(ContentArrangement::Disabled);
        table.force_no_tty();
        if !list.no_headers {
            let titles = chosen.iter().filter_map(|at| self.columns.get(*at));
            table.set_header(titles.map(|column| theme.paint(Tone::Dim, column.title)));
        }
        for row in rows {
            let cells = chosen.iter().filter_map(|at| row.get(*at));
            table.add_row(cells.map(|cell| TableCell::new(theme.paint(cell.tone, &cell.text))));
        }
        for (place, at) in chosen.iter().enumerate() {
            let last = place + 1 == chosen.len();
            if let Some(column) = table.column_mut(place) {
                column.set_padding((0, if last { 0 } else { 2 }));
                if self.columns.get(*at).is_some_and(|column| column.right) {
                    column.set_cell_alignment(CellAlignment::Right);
                }
            }
        }
        let mut text = table.trim_fmt();
        text.push('\n');
        Ok(text)
    }

    /// Returns CSV as in RFC 4180, but with `\n` as line ending, as other command-line programs use it. Contains the
    /// raw values, and all columns unless some are selected.
    pub(crate) fn csv(&self, list: &ListArgs) -> Result<String> {
        let chosen = self.select_columns(list, |_| true)?;
        let mut text = String::new();
        let mut line = |fields: Vec<&str>| {
            let fields: Vec<String> = fields.into_iter().map(quote).collect();
            text.push_str(&fields.join(","));
            text.push('\n');
        };
        if !list.no_headers {
            line(chosen.iter().filter_map(|at| self.columns.get(*at)).map(|c| c.key).collect());
        }
        for row in self.sorted_rows(list)? {
            let cells = chosen.iter().filter_map(|at| row.get(*at));
            line(cells.map(|cell| cell.raw.as_str()).collect());
        }
        Ok(text)
    }

    /// Returns the first column, one value per line.
    pub(crate) fn names(&self, list: &ListArgs) -> Result<String> {
        let rows = self.sorted_rows(list)?;
        let names = rows.iter().filter_map(|row| row.first());
        Ok(names.map(|cell| format!("{}\n", clean(&cell.raw))).collect())
    }

    fn select_columns(
        &self,
        list: &ListArgs,
        by_default: impl Fn(&Column) -> bool,
    ) -> Result<Vec<usize>> {
        if list.columns.is_empty() {
            let all = self.columns.iter().enumerate();
            return Ok(all.filter(|(_, column)| by_default(column)).map(|(at, _)| at).collect());
        }
        list.columns.iter().map(|name| self.find_column(name)).collect()
    }

    fn find_column(&self, name: &str) -> Result<usize> {
        let column_name = name.trim().to_lowercase();
        let found = self.columns.iter().position(|column| {
            column.key == column_name || column.title.to_lowercase() == column_name
        });
        found.ok_or_else(|| {
            let keys: Vec<&str> = self.columns.iter().map(|column| column.key).collect();
            let hint = did_you_mean(&column_name, keys.iter().copied())
                .unwrap_or_else(|| format!("the columns are: {}", keys.join(", ")));
            CommandFailure::usage_with_hint(format!("there is no column `{name}`"), hint)
        })
    }

    fn sorted_rows(&self, list: &ListArgs) -> Result<Vec<&Vec<Cell>>> {
        let mut rows: Vec<&Vec<Cell>> = self.rows.iter().collect();
        let Some(sort) = &list.sort else { return Ok(rows) };
        let (name, backwards) = match sort.strip_prefix('-') {
            Some(name) => (name, true),
            None => (sort.as_str(), false),
        };
        let at = self.find_column(name)?;
        // Numbers sort before text. Empty cells come last in both directions.
        rows.sort_by(|left, right| {
            let key =
                |row: &Vec<Cell>| row.get(at).map(|cell| cell.raw.clone()).unwrap_or_default();
            let (left, right) = (key(left), key(right));
            let order = match (left.parse::<f64>(), right.parse::<f64>()) {
                (Ok(left), Ok(right)) => left.total_cmp(&right),
                (Ok(_), Err(_)) => std::cmp::Ordering::Less,
                (Err(_), Ok(_)) => std::cmp::Ordering::Greater,
                (Err(_), Err(_)) => left.cmp(&right),
            };
            let order = if backwards { order.reverse() } else { order };
            left.is_empty().cmp(&right.is_empty()).then(order)
        });
        Ok(rows)
    }
}

/// Returns a field of CSV. A text that a spreadsheet would read as a formula gets a leading `'`.
fn quote(field: &str) -> String {
    let is_number = |digits: &str| digits.chars().all(|it| it.is_ascii_digit() || it == '.');
    let is_formula = field.trim_start().starts_with(['=', '+', '-', '@'])
        && !field.strip_prefix('-').is_some_and(is_number);
    let field = if is_formula { &format!("'{field}") } else { field };
    // Some spreadsheets also split a line at `;` and at tabs.
    if field.contains([',', ';', '\t', '"', '\n', '\r']) {
        format!("\"{}\"", field.replace('"', "\"\""))
    } else {
        field.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    const COLUMNS: &[Column] = &[
        Column::new("NAME", "name"),
        Column::new("LAG", "lag_ms").align_right(),
        Column::new("NOTE", "note").wide(),
    ];

    fn grid() -> Grid {
        let theme = Theme { color: false, utf8: true };
        let row = |name: &str, lag: Option<u64>, note: &str| {
            let lag = lag.map_or_else(
                || Cell::empty(theme),
                |ms| Cell::raw(super::super::text::short_span(ms), ms),
            );
            vec![Cell::new(name), lag, Cell::new(note)]
        };
        Grid::new(
            COLUMNS,
            vec![
                row("mail", Some(9_000), "says \"hi\", twice"),
                row("blog", None, "a\x1b[2Jb"),
                row("xmpp", Some(120_000), ""),
            ],
        )
    }

    fn list(columns: &[&str], sort: Option<&str>, no_headers: bool) -> ListArgs {
        let columns = columns.iter().map(|column| (*column).to_owned()).collect();
        ListArgs { columns, no_headers, sort: sort.map(str::to_owned) }
    }

    fn check(list: &ListArgs, wide: bool, expected: Expect) {
        expected.assert_eq(&grid().table(list, wide, Theme { color: false, utf8: true }).unwrap());
    }

    #[test]
    fn table_shows_default_columns() {
        check(
            &ListArgs::default(),
            false,
            expect![[r#"
            NAME  LAG
            mail   9s
            blog    –
            xmpp   2m
        "#]],
        );
    }

    #[test]
    fn wide_shows_all_and_escapes() {
        check(
            &ListArgs::default(),
            true,
            expect![[r#"
            NAME  LAG  NOTE
            mail   9s  says "hi", twice
            blog    –  a\u{1b}[2Jb
            xmpp   2m
        "#]],
        );
    }

    #[test]
    fn columns_can_be_chosen_and_sorted() {
        check(
            &list(&["lag", "NAME"], Some("-lag_ms"), true),
            false,
            expect![[r#"
            2m  xmpp
            9s  mail
             –  blog
        "#]],
        );
    }

    #[test]
    fn csv_output_is_machine_readable() {
        let csv = grid().csv(&list(&[], Some("name"), false)).unwrap();
        assert_eq!(
            csv,
            "name,lag_ms,note\nblog,,a\x1b[2Jb\nmail,9000,\"says \"\"hi\"\", twice\"\nxmpp,120000,\n"
        );
    }

    #[test]
    fn csv_field_is_never_a_formula() {
        for (field, expected) in [
            ("=1+2", "'=1+2"),
            (" +A1", "' +A1"),
            ("-1+A1", "'-1+A1"),
            ("@SUM(1,2)", "\"'@SUM(1,2)\""),
            ("a;=1", "\"a;=1\""),
            ("-1.5", "-1.5"),
        ] {
            assert_eq!(quote(field), expected);
        }
    }

    #[test]
    fn unknown_column_gets_a_hint() {
        let failure =
            grid().table(&list(&["nmae"], None, false), false, Theme { color: false, utf8: true });
        match failure {
            Err(CommandFailure::Usage { message, hint }) => {
                assert_eq!(message, "there is no column `nmae`");
                assert_eq!(hint.as_deref(), Some("did you mean `name`?"));
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn colour_does_not_move_columns() {
        let theme = Theme { color: true, utf8: true };
        let rows = vec![
            vec![Cell::new("a").tone(Tone::Bad), Cell::new("1"), Cell::new("x")],
            vec![Cell::new("bbb"), Cell::new("2"), Cell::new("y")],
        ];
        let text = Grid::new(COLUMNS, rows).table(&ListArgs::default(), false, theme).unwrap();
        let plain = anstream::adapter::strip_str(&text).to_string();
        assert_eq!(plain, "NAME  LAG\na       1\nbbb     2\n");
        assert!(text.contains('\x1b'));
    }
}
