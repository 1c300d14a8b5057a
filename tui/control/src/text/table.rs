//! The layout of rows on the command line. Each cell shows a field of a [`Row`]; numbers are aligned to the right, and no line is
//! wider than the terminal.

use serde_json::Value;

use super::{cells, row::Row};

pub struct Table<const N: usize> {
    /// The head of each column, and its field.
    pub columns: [(&'static str, &'static str); N],
    /// Shorter heads for a terminal that is too narrow.
    pub short: Option<[&'static str; N]>,
    /// The columns that are then left out, in this order. At last, the cells of the first column are cut.
    pub optional: &'static [usize],
}

const GAP: usize = 2;

impl<const N: usize> Table<N> {
    /// Returns a row with the fields of a JSON object that the columns name.
    pub fn row(&self, object: &Value) -> Row {
        self.columns.iter().fold(Row::default(), |row, &(_, field)| match &object[field] {
            Value::Null | Value::Bool(false) => row,
            Value::Bool(true) => row.field(field, "yes"),
            Value::String(text) => row.field(field, text.as_str()),
            other => row.field(field, other.to_string()),
        })
    }

    /// Formats JSON objects as rows.
    pub fn of(&self, columns: Option<usize>, objects: &[Value]) -> String {
        self.text(columns, &objects.iter().map(|object| self.row(object)).collect::<Vec<_>>())
    }

    /// Formats rows under their heads, in lines of at most `columns` cells. A last line names the columns that were left out.
    pub fn text(&self, columns: Option<usize>, rows: &[Row]) -> String {
        let rows = &Vec::from_iter(rows.iter().map(|row| self.columns.map(|(_, field)| row.cell(field))));
        let columns = columns.unwrap_or(usize::MAX);
        let heads = self.columns.map(|(head, _)| head);
        let mut kept: Vec<usize> = (0..N).collect();
        let whole = widths(&heads, rows);
        if total(&whole, &kept) <= columns {
            return draw(&heads, rows, &kept, &whole);
        }
        let short = self.short.unwrap_or(heads);
        let mut widths = widths(&short, rows);
        let mut hidden = Vec::new();
        for column in self.optional {
            if total(&widths, &kept) <= columns {
                break;
            }
            kept.retain(|one| one != column);
            hidden.push(heads[*column]);
        }
        let excess = total(&widths, &kept).saturating_sub(columns);
        widths[0] = widths[0].saturating_sub(excess).max(1);
        let mut text = draw(&short, rows, &kept, &widths);
        if !hidden.is_empty() {
            text += &format!("\n({} hidden: terminal too narrow)", hidden.join(", "));
        }
        text
    }
}

fn widths<const N: usize>(heads: &[&str; N], rows: &[[String; N]]) -> [usize; N] {
    let width = |column: usize| rows.iter().map(|row| cells::width(&row[column])).max().unwrap_or(0);
    std::array::from_fn(|column| width(column).max(heads[column].len()))
}

fn total<const N: usize>(widths: &[usize; N], kept: &[usize]) -> usize {
    kept.iter().map(|column| widths[*column]).sum::<usize>() + GAP * kept.len().saturating_sub(1)
}

fn draw<const N: usize>(heads: &[&str; N], rows: &[[String; N]], kept: &[usize], widths: &[usize; N]) -> String {
    let is_number = |cell: &str| cell == "-" || cell.chars().all(|c| c.is_ascii_digit());
    let is_numeric = |column: usize| !rows.is_empty() && rows.iter().all(|row| is_number(&row[column]));
    let line = |row: [&str; N]| {
        let padded = kept.iter().map(|&column| cells::fit(row[column], widths[column], is_numeric(column), '…'));
        padded.collect::<Vec<_>>().join(&" ".repeat(GAP)).trim_end().to_owned()
    };
    let body = rows.iter().map(|row| line(row.each_ref().map(String::as_str)));
    std::iter::once(line(*heads)).chain(body).collect::<Vec<_>>().join("\n")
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
