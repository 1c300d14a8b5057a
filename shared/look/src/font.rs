//! Large letters that can be read from the back of a room. They are five dots high, with two dots stacked in each cell.

const DOT_ROWS: usize = 5;

/// Draws text with half blocks, in three rows at scale 1 or five rows at scale 2. The font only covers numbers, roles
/// and default node names, and any other character makes this return `None`.
pub fn large(text: &str, scale: usize) -> Option<Vec<String>> {
    let glyphs: Vec<[&str; DOT_ROWS]> = text.chars().map(glyph).collect::<Option<_>>()?;
    // A cell holds two rows of dots. If the number of dot rows is odd, add an empty one at the top.
    let mut dots: Vec<Vec<bool>> = vec![Vec::new(); DOT_ROWS * scale % 2];
    for row in 0..DOT_ROWS {
        let line = Vec::from_iter(glyphs.iter().map(|glyph| glyph[row])).join(".");
        let line = Vec::from_iter(line.chars().flat_map(|dot| std::iter::repeat_n(dot == '#', scale)));
        dots.extend(std::iter::repeat_n(line, scale));
    }
    let rows = dots.chunks(2).map(|pair| {
        let cell = |(column, lower): (usize, &bool)| match (pair[0].get(column) == Some(&true), *lower) {
            (true, true) => '█',
            (true, false) => '▀',
            (false, true) => '▄',
            (false, false) => ' ',
        };
        pair[1].iter().enumerate().map(cell).collect()
    });
    Some(rows.collect())
}

fn glyph(character: char) -> Option<[&'static str; DOT_ROWS]> {
    Some(match character {
        '0' => ["###", "#.#", "#.#", "#.#", "###"],
        '1' => [".#.", "##.", ".#.", ".#.", "###"],
        '2' => ["###", "..#", "###", "#..", "###"],
        '3' => ["###", "..#", "###", "..#", "###"],
        '4' => ["#.#", "#.#", "###", "..#", "..#"],
        '5' => ["###", "#..", "###", "..#", "###"],
        '6' => ["###", "#..", "###", "#.#", "###"],
        '7' => ["###", "..#", "..#", "..#", "..#"],
        '8' => ["###", "#.#", "###", "#.#", "###"],
        '9' => ["###", "#.#", "###", "..#", "###"],
        '.' => [".", ".", ".", ".", "#"],
        '?' => ["###", "..#", ".##", "...", ".#."],
        '-' => ["...", "...", "###", "...", "..."],
        ' ' => [".", ".", ".", ".", "."],
        'A' => ["###", "#.#", "###", "#.#", "#.#"],
        'C' => ["###", "#..", "#..", "#..", "###"],
        'D' => ["##.", "#.#", "#.#", "#.#", "##."],
        'E' => ["###", "#..", "###", "#..", "###"],
        'F' => ["###", "#..", "###", "#..", "#.."],
        'I' => ["#", "#", "#", "#", "#"],
        'L' => ["#..", "#..", "#..", "#..", "###"],
        'M' => ["#...#", "##.##", "#.#.#", "#...#", "#...#"],
        'N' => ["#..#", "##.#", "#.##", "#..#", "#..#"],
        'O' => ["###", "#.#", "#.#", "#.#", "###"],
        'P' => ["###", "#.#", "###", "#..", "#.."],
        'R' => ["##.", "#.#", "##.", "#.#", "#.#"],
        'S' => ["###", "#..", "###", "..#", "###"],
        'T' => ["###", ".#.", ".#.", ".#.", ".#."],
        'U' => ["#.#", "#.#", "#.#", "#.#", "###"],
        'W' => ["#...#", "#...#", "#.#.#", "#.#.#", "#####"],
        'Z' => ["###", "..#", ".#.", "#..", "###"],
        'k' => ["#..", "#.#", "##.", "#.#", "#.#"],
        'n' => ["...", "##.", "#.#", "#.#", "#.#"],
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_drawn_in_half_blocks() {
        assert_eq!(large("4.2", 1).unwrap(), ["▄ ▄   ▄▄▄", "█▄█   ▄▄█", "  █ ▄ █▄▄"]);
        assert_eq!(large("7", 2).unwrap(), ["██████", "    ██", "    ██", "    ██", "    ██"]);
        assert_eq!(large("db-1", 1), None);
    }
}
