//! Finds a path on screen for each link in the picture. Paths turn at right angles, go around the nodes' boxes
//! (*cards*), have few bends, and avoid the links routed earlier. A link ends at a card, or at the gap (*tear*) between
//! the sides of a partition.

use std::{cell::RefCell, cmp::Reverse, collections::BinaryHeap, rc::Rc};

use ratatui::layout::{Position, Rect};

use super::geometry::Geometry;

/// The costs that the search minimises. A vertical step costs double, because a cell is twice as high as it is wide.
const STEP_ACROSS: u32 = 2;
const STEP_DOWN: u32 = 4;
const BEND: u32 = 12;
const BESIDE_CARD: u32 = 5;
const BESIDE_LINK: u32 = 2;
const ON_LINK: u32 = 20;
const ON_TEXT: u32 = 200;

/// The four directions, in the same order as the bits that select a link's glyph.
pub(super) const DIRECTIONS: [(i32, i32); 4] = [(1, 0), (0, 1), (-1, 0), (0, -1)];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Card(usize),
    Tear(usize),
}

/// The index of the card where a link begins, and where the link ends.
pub(super) type Link = (usize, End);

/// The cells of a link, or empty if there is no route. The first and last lie inside its ends and are not drawn.
pub(super) type Route = Rc<[Position]>;

thread_local! {
    /// Caches the last result. Routing takes longer than the rest of a frame, and its input rarely changes.
    static LAST: RefCell<(Geometry, Vec<(Link, Route)>)> = RefCell::default();
}

/// Returns a route for each link. A route depends only on the links before it, so it stays put when later links change.
pub(super) fn find(geometry: &Geometry, links: &[Link]) -> Vec<Route> {
    LAST.with_borrow_mut(|(known_geometry, known)| {
        if known_geometry != geometry {
            known_geometry.clone_from(geometry);
            known.clear();
        }
        // Reuse the cached routes up to the first link that has changed, and route the rest again.
        let same = known.iter().zip(links).take_while(|((known, _), link)| known == *link).count();
        if same < links.len() {
            known.truncate(same);
            let mut grid = Grid::new(geometry);
            known.iter().for_each(|(_, route)| grid.occupy(route));
            for &(from, to) in &links[same..] {
                let route = grid.route(geometry.cards[from], to, geometry);
                grid.occupy(&route);
                known.push(((from, to), route));
            }
        }
        known.iter().take(links.len()).map(|(_, route)| Rc::clone(route)).collect()
    })
}

fn moved(cell: Position, (right, down): (i32, i32)) -> Option<Position> {
    Some(Position::new(cell.x.checked_add_signed(right as i16)?, cell.y.checked_add_signed(down as i16)?))
}

/// The extra cost of each cell of the picture. It is `None` where no link may pass.
struct Grid {
    area: Rect,
    costs: Vec<Option<u32>>,
}

impl Grid {
    fn new(geometry: &Geometry) -> Grid {
        let mut grid = Grid { area: geometry.area, costs: vec![Some(0); geometry.area.area() as usize] };
        for obstacle in geometry.obstacles() {
            let around = Rect::new(
                obstacle.x.saturating_sub(2),
                obstacle.y.saturating_sub(1),
                obstacle.width + 4,
                obstacle.height + 2,
            );
            around.positions().for_each(|cell| grid.raise(cell, BESIDE_CARD));
            for cell in obstacle.positions() {
                if let Some(cell_index) = grid.cell_index(cell) {
                    grid.costs[cell_index] = None;
                }
            }
        }
        for cell in geometry.avoided.iter().flat_map(|text| text.positions()) {
            grid.raise(cell, ON_TEXT);
        }
        grid
    }

    /// Returns a cell's index in `costs`, or `None` if the cell is outside the grid.
    fn cell_index(&self, cell: Position) -> Option<usize> {
        let area = self.area;
        area.contains(cell)
            .then(|| usize::from(cell.y - area.y) * usize::from(area.width) + usize::from(cell.x - area.x))
    }

    fn raise(&mut self, cell: Position, by: u32) {
        if let Some(cost) = self.cell_index(cell).and_then(|cell_index| self.costs[cell_index].as_mut()) {
            *cost += by;
        }
    }

    /// Makes the cells on and beside a route more expensive, so that later routes avoid them.
    fn occupy(&mut self, route: &[Position]) {
        for step in route.windows(2) {
            self.raise(step[1], ON_LINK);
            // Keep the cells beside a link free for its labels.
            let beside: &[(i32, i32)] = if step[0].y == step[1].y {
                &[(0, -1), (0, 1)]
            } else {
                &[(-3, 0), (-2, 0), (-1, 0), (1, 0), (2, 0), (3, 0)]
            };
            beside.iter().filter_map(|offset| moved(step[1], *offset)).for_each(|cell| self.raise(cell, BESIDE_LINK));
        }
    }

    /// Finds the cheapest route with A*. A search state is a cell plus the direction in which the route entered it.
    fn route(&self, from: Rect, to: End, geometry: &Geometry) -> Route {
        let (target, is_card) = match to {
            End::Card(card) => (geometry.cards[card], true),
            End::Tear(tear) => (geometry.tears[tear], false),
        };
        // The A* heuristic: the cost of reaching the target if nothing were in the way.
        let distance = |cell: Position| {
            let across = target.x.saturating_sub(cell.x).max((cell.x + 1).saturating_sub(target.right()));
            let down = target.y.saturating_sub(cell.y).max((cell.y + 1).saturating_sub(target.bottom()));
            u32::from(across) * STEP_ACROSS + u32::from(down) * STEP_DOWN
        };
        // For each settled state: the previous cell, and the direction in which that cell was entered.
        let mut came_from: Vec<Option<(Position, usize)>> = vec![None; self.costs.len() * DIRECTIONS.len()];
        let mut open = BinaryHeap::new();
        for (inside, direction, cost) in ports(from, 1) {
            if let Some(cell) = moved(inside, DIRECTIONS[direction])
                && let Some(extra) = self.cell_index(cell).and_then(|cell_index| self.costs[cell_index])
            {
                open.push(Reverse((cost + extra + distance(cell), cost + extra, cell, direction, inside, direction)));
            }
        }
        let entrances = if is_card { ports(target, 3) } else { Vec::new() };
        while let Some(Reverse((_, cost, cell, direction, before, direction_before))) = open.pop() {
            if target.contains(cell) {
                return self.retrace(&came_from, from, cell, (before, direction_before));
            }
            let Some(state) = self.cell_index(cell).map(|cell_index| cell_index * DIRECTIONS.len() + direction) else {
                continue;
            };
            if came_from[state].is_some() {
                continue;
            }
            came_from[state] = Some((before, direction_before));
            // Go straight on, turn right or turn left, but never back.
            for turn in [0, 1, 3] {
                let onwards = (direction + turn) % DIRECTIONS.len();
                let Some(next) = moved(cell, DIRECTIONS[onwards]) else { continue };
                let extra = if !target.contains(next) {
                    self.cell_index(next).and_then(|cell_index| self.costs[cell_index])
                } else if is_card {
                    // Enter a card only through a port that faces us. Adding 2 reverses a direction.
                    let is_entrance = |port: &&(Position, usize, u32)| port.0 == next && port.1 == (onwards + 2) % 4;
                    entrances.iter().find(is_entrance).map(|(.., cost)| *cost)
                } else {
                    Some(0)
                };
                let Some(extra) = extra else { continue };
                let step = if onwards.is_multiple_of(2) { STEP_ACROSS } else { STEP_DOWN };
                let cost = cost + step + extra + if turn == 0 { 0 } else { BEND };
                open.push(Reverse((cost + distance(next), cost, next, onwards, cell, direction)));
            }
        }
        Route::default()
    }

    /// Follows `came_from` back from `end` to the card `from`, and returns the cells in forward order.
    fn retrace(
        &self,
        came_from: &[Option<(Position, usize)>],
        from: Rect,
        end: Position,
        last: (Position, usize),
    ) -> Route {
        let earlier = |(cell, direction): &(Position, usize)| {
            let cell_index = self.cell_index(*cell).filter(|_| !from.contains(*cell))?;
            came_from[cell_index * DIRECTIONS.len() + direction]
        };
        let mut cells = vec![end];
        cells.extend(std::iter::successors(Some(last), earlier).map(|(cell, _)| cell));
        cells.into_iter().rev().collect()
    }
}

/// Returns the cells on a card's edge where a link may attach, each with its outward direction and a cost. The cost
/// grows with the distance from the middle of the edge, at a rate set by `per_cell`.
fn ports(card: Rect, per_cell: u32) -> Vec<(Position, usize, u32)> {
    let middle = Position::new(card.x + card.width / 2, card.y + card.height / 2);
    let mut ports = Vec::new();
    for y in card.top()..card.bottom() {
        let is_title = y == card.y && card.height > 1;
        let cost = (STEP_DOWN + per_cell) * u32::from(y.abs_diff(middle.y)) + if is_title { BEND / 2 } else { 0 };
        ports.extend([(Position::new(card.right() - 1, y), 0, cost), (Position::new(card.x, y), 2, cost)]);
    }
    for x in card.left() + 2..card.right() - 2 {
        let cost = per_cell * u32::from(x.abs_diff(middle.x));
        ports.extend([(Position::new(x, card.bottom() - 1), 1, cost), (Position::new(x, card.y), 3, cost)]);
    }
    ports
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_leader_has_a_route_to_every_other_node() {
        for (width, height) in [(78, 7), (78, 11), (56, 18), (118, 21)] {
            for nodes in 1..=9 {
                let geometry = Geometry::ring(Rect::new(1, 2, width, height), nodes, 0).unwrap();
                for leader in 0..nodes {
                    let links = Vec::from_iter((0..nodes).filter(|to| *to != leader).map(|to| (leader, End::Card(to))));
                    for route in find(&geometry, &links) {
                        assert!(route.len() > 2, "{width}x{height}, {nodes} nodes, leader {leader}");
                        let is_joined =
                            |step: &[Position]| step[0].x.abs_diff(step[1].x) + step[0].y.abs_diff(step[1].y) == 1;
                        assert!(route.windows(2).all(is_joined), "{route:?}");
                        assert!(
                            route[1..route.len() - 1]
                                .iter()
                                .all(|cell| geometry.is_free(Rect::new(cell.x, cell.y, 1, 1)))
                        );
                    }
                }
            }
        }
    }
}
