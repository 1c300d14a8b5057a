//! Where the nodes of the picture stand, and which way a link takes between them. Both follow from the size alone.

use ratatui::layout::{Position, Rect};

/// The places of one to nine nodes, clockwise, in hundredths of the free width and height. They leave the middle to the links.
const PLACES: [&[(u16, u16)]; 9] = [
    &[(50, 50)],
    &[(5, 50), (95, 50)],
    &[(50, 0), (95, 100), (5, 100)],
    &[(10, 0), (90, 0), (90, 100), (10, 100)],
    &[(50, 0), (100, 30), (82, 100), (18, 100), (0, 30)],
    &[(0, 10), (50, 0), (100, 10), (100, 90), (50, 100), (0, 90)],
    &[(8, 0), (50, 0), (92, 0), (100, 50), (75, 100), (25, 100), (0, 50)],
    &[(8, 0), (50, 0), (92, 0), (100, 50), (92, 100), (50, 100), (8, 100), (0, 50)],
    &[(8, 0), (50, 0), (92, 0), (100, 50), (100, 100), (67, 100), (33, 100), (0, 100), (0, 50)],
];

/// Widths and heights of a card with a name of two letters, the best first.
const CARDS: [(u16, u16); 8] = [(23, 4), (20, 3), (18, 3), (16, 2), (12, 2), (9, 2), (16, 1), (9, 1)];

/// On a larger area, the nodes would be too far apart to be seen together.
const WIDTH_MAX: u16 = 130;
const HEIGHT_MAX: u16 = 28;

/// The least room between two cards that stand side by side.
const GAP: u16 = 3;

/// A shorter link has no room for a message.
const LINK_CELLS_MIN: usize = 2;

/// A place in cells, with fractions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Point {
    pub(super) x: f32,
    pub(super) y: f32,
}

impl Point {
    fn middle_of(area: Rect) -> Point {
        Point {
            x: f32::from(area.x) + f32::from(area.width) / 2.0,
            y: f32::from(area.y) + f32::from(area.height) / 2.0,
        }
    }

    fn towards(self, other: Point, fraction: f32) -> Point {
        Point { x: self.x + (other.x - self.x) * fraction, y: self.y + (other.y - self.y) * fraction }
    }

    pub(super) fn cell(self) -> Position {
        Position::new(self.x as u16, self.y as u16)
    }
}

#[derive(Debug)]
pub(super) struct Geometry {
    pub(super) area: Rect,
    pub(super) cards: Vec<Rect>,
}

impl Geometry {
    /// Places the largest cards that fit. Each is wider by up to `name_cells` for a long name. Returns `None` if none fit.
    pub(super) fn new(area: Rect, nodes: usize, name_cells: u16) -> Option<Geometry> {
        let places = PLACES.get(nodes.checked_sub(1)?)?;
        let (width, height) = (area.width.min(WIDTH_MAX), area.height.min(HEIGHT_MAX));
        let area = Rect::new(area.x + (area.width - width) / 2, area.y + (area.height - height) / 2, width, height);
        let widenings = [name_cells, name_cells.min(4)];
        let widened = CARDS.into_iter().flat_map(|(width, height)| widenings.map(|more| (width + more, height)));
        widened.chain(CARDS).find_map(|size| Some(Geometry { area, cards: arrange(area, places, size)? }))
    }

    /// The points of the link from one card to another. It bends towards the middle as far as it must to pass the other cards.
    pub(super) fn path(&self, from: usize, to: usize) -> Vec<Point> {
        if from > to {
            return self.path(to, from).into_iter().rev().collect();
        }
        let (start, end) = (Point::middle_of(self.cards[from]), Point::middle_of(self.cards[to]));
        // A cell has two dots in a row, and four in a column.
        let dots = |a: Point, b: Point| (2.0 * (a.x - b.x).abs()).max(4.0 * (a.y - b.y).abs());
        let bent = |pull: f32| {
            let control = start.towards(end, 0.5).towards(Point::middle_of(self.area), pull);
            let steps = (dots(start, control) + dots(control, end)).ceil().max(1.0) as u16;
            let curve = (0..=steps).map(|step| {
                let fraction = f32::from(step) / f32::from(steps);
                start.towards(control, fraction).towards(control.towards(end, fraction), fraction)
            });
            Vec::from_iter(
                curve.filter(|point| [from, to].iter().all(|card| !self.cards[*card].contains(point.cell()))),
            )
        };
        let is_clear = |path: &Vec<Point>| {
            path.iter().all(|point| self.is_free(point.cell()))
                && path.chunk_by(|a, b| a.cell() == b.cell()).count() >= LINK_CELLS_MIN
        };
        let mut path = [0.0, 0.5, 1.0, 1.5, 2.0].into_iter().map(bent).find(is_clear).unwrap_or_else(|| bent(2.0));
        path.retain(|point| self.is_free(point.cell()));
        path
    }

    pub(super) fn is_free(&self, cell: Position) -> bool {
        self.area.contains(cell) && !self.cards.iter().any(|card| card.contains(cell))
    }
}

fn arrange(area: Rect, places: &[(u16, u16)], (width, height): (u16, u16)) -> Option<Vec<Rect>> {
    let free_width = area.width.checked_sub(width)?;
    let free_height = area.height.checked_sub(height)?;
    let share = |free: u16, percent: u16| (free * percent + 50) / 100;
    let card =
        |(x, y): &(u16, u16)| Rect::new(area.x + share(free_width, *x), area.y + share(free_height, *y), width, height);
    let cards = Vec::from_iter(places.iter().map(card));
    // The largest cards are a luxury, so they must leave more room to the links.
    let rows_between = if height > 3 { 3 } else { 1 };
    let are_apart = |a: &Rect, b: &Rect| a.x.abs_diff(b.x) >= width + GAP || a.y.abs_diff(b.y) >= height + rows_between;
    (0..cards.len()).all(|at| cards[..at].iter().all(|other| are_apart(other, &cards[at]))).then_some(cards)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_link_is_visible_at_the_usual_sizes() {
        for (width, height) in [(76, 7), (76, 11), (62, 8), (116, 17), (130, 30)] {
            for nodes in 1..=PLACES.len() {
                let geometry = Geometry::new(Rect::new(2, 2, width, height), nodes, 0).unwrap();
                for (from, to) in (0..nodes).flat_map(|from| (0..from).map(move |to| (from, to))) {
                    assert!(!geometry.path(from, to).is_empty(), "{width}x{height}, {nodes} nodes: {from} to {to}");
                }
            }
        }
    }
}
