//! The layout of rows on the command line. Each cell shows a field of a [`Row`]; numbers are aligned to the right, and no line is
//! wider than the terminal.

use raftdeck_text::{abbreviation::abbreviate, cells};

use super::row::Row;

pub struct Table<const N: usize> {
    /// The head of each column, and its field.
    pub columns: [(&'static str, &'static str); N],
    /// Shorter heads for a terminal that is too narrow.
    pub short: Option<[&'static str; N]>,
    /// The columns that are then left out, in this order. At last, the widest texts are cut.
    pub optional: &'static [usize],
}

const GAP: usize = 2;

impl<const N: usize> Table<N> {
    /// Formats rows under their heads, in lines of at most `columns` cells. A last line names the columns that were left out.
    pub fn text(&self, columns: Option<usize>, rows: &[Row]) -> String {
        let layout = Layout {
            heads: &self.columns.map(|(head, _)| head),
            short: self.short.as_ref().map(|short| &short[..]),
            optional: self.optional,
        };
        layout.text(columns, &self.columns.map(|(_, field)| field), rows)
    }
}

/// The fields that a list shows, each with its weight. If not all fit, the heaviest is left out first, and one of weight 0 never.
pub type Columns = &'static [(&'static str, u8)];

/// Formats rows in the columns of a list of the console.
pub fn weighted(columns: Columns, room: Option<usize>, rows: &[Row]) -> String {
    let fields = Vec::from_iter(columns.iter().map(|(field, _)| *field));
    let heads = Vec::from_iter(fields.iter().map(|field| field.to_uppercase()));
    let mut optional = Vec::from_iter((0..columns.len()).filter(|at| columns[*at].1 > 0));
    optional.sort_by_key(|at| std::cmp::Reverse(columns[*at].1));
    Layout { heads: &Vec::from_iter(heads.iter().map(String::as_str)), short: None, optional: &optional }
        .text(room, &fields, rows)
}

struct Layout<'a> {
    heads: &'a [&'a str],
    short: Option<&'a [&'a str]>,
    optional: &'a [usize],
}

impl Layout<'_> {
    fn text(&self, room: Option<usize>, fields: &[&str], rows: &[Row]) -> String {
        let rows: &Vec<Vec<String>> =
            &rows.iter().map(|row| fields.iter().map(|field| row.cell(field)).collect()).collect();
        let room = room.unwrap_or(usize::MAX);
        let mut kept: Vec<usize> = (0..fields.len()).collect();
        let whole = widths(self.heads, rows);
        if total(&whole, &kept) <= room {
            return draw(self.heads, rows, &kept, &whole);
        }
        let short = self.short.unwrap_or(self.heads);
        let mut widths = widths(short, rows);
        let mut hidden = Vec::new();
        for column in self.optional {
            if total(&widths, &kept) <= room {
                break;
            }
            kept.retain(|one| one != column);
            hidden.push(self.heads[*column]);
        }
        for _ in room..total(&widths, &kept) {
            let texts = kept.iter().copied().filter(|column| !is_numeric(rows, *column));
            if let Some(widest) = texts.max_by_key(|column| widths[*column]) {
                widths[widest] = (widths[widest] - 1).max(1);
            }
        }
        let mut text = draw(short, rows, &kept, &widths);
        if !hidden.is_empty() {
            text += &format!("\n({} hidden: terminal too narrow)", hidden.join(", "));
        }
        text
    }
}

fn widths(heads: &[&str], rows: &[Vec<String>]) -> Vec<usize> {
    let width = |column: usize| rows.iter().map(|row| cells::width(&row[column])).fold(heads[column].len(), usize::max);
    (0..heads.len()).map(width).collect()
}

fn total(widths: &[usize], kept: &[usize]) -> usize {
    kept.iter().map(|column| widths[*column]).sum::<usize>() + GAP * kept.len().saturating_sub(1)
}

fn is_numeric(rows: &[Vec<String>], column: usize) -> bool {
    let is_number = |cell: &str| cell == "-" || cell.chars().all(|c| c.is_ascii_digit());
    !rows.is_empty() && rows.iter().all(|row| is_number(&row[column]))
}

fn draw(heads: &[&str], rows: &[Vec<String>], kept: &[usize], widths: &[usize]) -> String {
    let mut lines = vec![String::new(); 1 + rows.len()];
    for &column in kept {
        let right = is_numeric(rows, column);
        let texts = Vec::from_iter(rows.iter().map(|row| &*row[column]));
        let body = texts.iter().map(|text| abbreviate(text, &texts, widths[column], '…'));
        for (line, text) in lines.iter_mut().zip([heads[column].to_owned()].into_iter().chain(body)) {
            *line += &(cells::fit(&text, widths[column], right, '…') + &" ".repeat(GAP));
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
        let table = Table { columns: ["NODE", "LAST", "WHO"].map(|head| (head, head)), short: None, optional: &[] };
        assert_eq!(table.text(None, &rows), "NODE  LAST  WHO\nn1       7  -\nn10    123  x");
        let table = Table { columns: ["NODE", "LAST"].map(|head| (head, head)), short: None, optional: &[] };
        assert_eq!(table.text(None, &[]), "NODE  LAST");
        let wide = [["日本語", "1"], ["abc", "2"]].map(|cells| row(["NODE", "LAST"], cells));
        assert_eq!(table.text(None, &wide), "NODE    LAST\n日本語     1\nabc        2");
    }

    #[test]
    fn a_narrow_table_shortens_headings_then_drops_columns_then_cuts_names() {
        let rows = [["a-long-name", "7", "x"]].map(|cells| row(["NODE", "RUNNING", "WHY"], cells));
        let table = Table {
            columns: ["NODE", "RUNNING", "WHY"].map(|head| (head, head)),
            short: Some(["NODE", "RUN", "WHY"]),
            optional: &[2],
        };
        let at = |columns| table.text(columns, &rows);
        assert_eq!(at(None), "NODE         RUNNING  WHY\na-long-name        7  x");
        assert_eq!(at(Some(25)), at(None));
        assert_eq!(at(Some(24)), "NODE         RUN  WHY\na-long-name    7  x");
        let hint = "(WHY hidden: terminal too narrow)";
        assert_eq!(at(Some(20)), format!("NODE         RUN\na-long-name    7\n{hint}"));
        assert_eq!(at(Some(12)), format!("NODE     RUN\na-long…    7\n{hint}"));
        assert_eq!(at(Some(1)).lines().next(), Some("…  RUN"));
    }
}
