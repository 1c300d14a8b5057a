//! Lays out [`Row`]s as a table for the command line. Numbers are right-aligned, and the table is fitted to the
//! terminal's width.

use raftdeck_text::{abbreviation::abbreviate, cells};

use super::row::Row;

/// The number of spaces between columns.
const GAP: usize = 2;

pub type Columns = &'static [Column];

#[derive(Clone, Copy, Debug)]
pub struct Column {
    pub field: &'static str,
    /// If not all columns fit, the heaviest is dropped first. A column of weight 0 is never dropped.
    pub weight: u8,
    heading: Option<&'static str>,
    short_heading: Option<&'static str>,
}

pub const fn column(field: &'static str, weight: u8) -> Column {
    Column { field, weight, heading: None, short_heading: None }
}

impl Column {
    /// Sets the heading on the command line. The default is the name of the field in capitals.
    pub const fn titled(self, heading: &'static str) -> Column {
        Column { heading: Some(heading), ..self }
    }

    /// Sets the heading for a terminal that is too narrow for the whole table.
    pub const fn short(self, heading: &'static str) -> Column {
        Column { short_heading: Some(heading), ..self }
    }

    fn heading(&self) -> String {
        self.heading.map_or_else(|| self.field.to_uppercase(), str::to_owned)
    }

    fn short_heading(&self) -> String {
        self.short_heading.map_or_else(|| self.heading(), str::to_owned)
    }
}

/// Formats rows as a table. If the table is wider than `width`, shortens the headings, then drops columns, and finally
/// truncates the widest text columns. A footer names the dropped columns.
pub fn table(columns: &[Column], width: Option<usize>, rows: &[Row]) -> String {
    let rows: &Vec<Vec<String>> =
        &rows.iter().map(|row| columns.iter().map(|column| row.cell(column.field)).collect()).collect();
    let max_width = width.unwrap_or(usize::MAX);
    let mut visible: Vec<usize> = (0..columns.len()).collect();
    let headings: Vec<String> = columns.iter().map(Column::heading).collect();
    let full_widths = widths(&headings, rows);
    if table_width(&full_widths, &visible) <= max_width {
        return draw(&headings, rows, &visible, &full_widths);
    }
    // The table is too wide. Switch to the short headings, and drop optional columns, heaviest first, until it fits.
    let short_headings: Vec<String> = columns.iter().map(Column::short_heading).collect();
    let mut widths = widths(&short_headings, rows);
    let mut optional: Vec<usize> = (0..columns.len()).filter(|index| columns[*index].weight > 0).collect();
    optional.sort_by_key(|index| std::cmp::Reverse(columns[*index].weight));
    let mut hidden = Vec::new();
    for column in optional {
        if table_width(&widths, &visible) <= max_width {
            break;
        }
        visible.retain(|one| *one != column);
        hidden.push(headings[column].as_str());
    }
    // If the table is still too wide, shrink the widest text column one cell at a time.
    for _ in max_width..table_width(&widths, &visible) {
        let texts = visible.iter().copied().filter(|column| !is_numeric(rows, *column));
        if let Some(widest) = texts.max_by_key(|column| widths[*column]) {
            widths[widest] = (widths[widest] - 1).max(1);
        }
    }
    let mut text = draw(&short_headings, rows, &visible, &widths);
    if !hidden.is_empty() {
        text += &format!("\n({} hidden: terminal too narrow)", hidden.join(", "));
    }
    text
}

/// Returns the width that each column needs for its heading and all its cells.
fn widths(headings: &[String], rows: &[Vec<String>]) -> Vec<usize> {
    let width =
        |column: usize| rows.iter().map(|row| cells::width(&row[column])).fold(headings[column].len(), usize::max);
    (0..headings.len()).map(width).collect()
}

/// Returns the width of a table with the `visible` columns, including the gaps between them.
fn table_width(widths: &[usize], visible: &[usize]) -> usize {
    visible.iter().map(|column| widths[*column]).sum::<usize>() + GAP * visible.len().saturating_sub(1)
}

fn is_numeric(rows: &[Vec<String>], column: usize) -> bool {
    let is_number = |cell: &str| cell == "-" || cell.chars().all(|c| c.is_ascii_digit());
    !rows.is_empty() && rows.iter().all(|row| is_number(&row[column]))
}

/// Formats the headings and rows of the `visible` columns, padding or abbreviating each cell to its column's width.
fn draw(headings: &[String], rows: &[Vec<String>], visible: &[usize], widths: &[usize]) -> String {
    let mut lines = vec![String::new(); 1 + rows.len()];
    for &column in visible {
        let is_right_aligned = is_numeric(rows, column);
        let texts = Vec::from_iter(rows.iter().map(|row| &*row[column]));
        let body = texts.iter().map(|text| abbreviate(text, &texts, widths[column], '…'));
        for (line, text) in lines.iter_mut().zip([headings[column].clone()].into_iter().chain(body)) {
            *line += &(cells::fit(&text, widths[column], is_right_aligned, '…') + &" ".repeat(GAP));
        }
    }
    Vec::from_iter(lines.iter().map(|line| line.trim_end())).join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row<const N: usize>(fields: [&'static str; N], cells: [&str; N]) -> Row {
        fields.into_iter().zip(cells).fold(Row::default(), |row, (field, cell)| row.field(field, cell))
    }

    #[test]
    fn columns_are_aligned() {
        let rows = [["n1", "7", "-"], ["n10", "123", "x"]].map(|cells| row(["NODE", "LAST", "WHO"], cells));
        let columns = ["NODE", "LAST", "WHO"].map(|field| column(field, 0));
        assert_eq!(table(&columns, None, &rows), "NODE  LAST  WHO\nn1       7  -\nn10    123  x");
        let columns = ["NODE", "LAST"].map(|field| column(field, 0));
        assert_eq!(table(&columns, None, &[]), "NODE  LAST");
        let wide = [["日本語", "1"], ["abc", "2"]].map(|cells| row(["NODE", "LAST"], cells));
        assert_eq!(table(&columns, None, &wide), "NODE    LAST\n日本語     1\nabc        2");
    }

    #[test]
    fn a_narrow_table_shortens_headings_then_drops_columns_then_cuts_names() {
        let rows = [["a-long-name", "7", "x"]].map(|cells| row(["NODE", "RUNNING", "WHY"], cells));
        let columns = [column("NODE", 0), column("RUNNING", 0).short("RUN"), column("WHY", 1)];
        let index = |width| table(&columns, width, &rows);
        assert_eq!(index(None), "NODE         RUNNING  WHY\na-long-name        7  x");
        assert_eq!(index(Some(25)), index(None));
        assert_eq!(index(Some(24)), "NODE         RUN  WHY\na-long-name    7  x");
        let hint = "(WHY hidden: terminal too narrow)";
        assert_eq!(index(Some(20)), format!("NODE         RUN\na-long-name    7\n{hint}"));
        assert_eq!(index(Some(12)), format!("NODE     RUN\na-long…    7\n{hint}"));
        assert_eq!(index(Some(1)).lines().next(), Some("…  RUN"));
    }
}
