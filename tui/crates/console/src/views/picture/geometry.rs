//! Positions the *cards* (the boxes that represent nodes) in the picture, based only on sizes and node counts.
//!
//! The cards normally form a ring. During a partition, each side has its own area, where the cards are stacked in rows
//! called *tiers*. A *tear* is the zigzag gap between two sides.

use ratatui::layout::{Position, Rect, Size};

/// The card positions for one to nine nodes, clockwise, in percent of the free width and height. The middle stays free
/// for links. Where a node count has several arrangements, the later ones are flatter.
const RING_POSITIONS: [&[&[(u16, u16)]]; 9] = [
    &[&[(50, 50)]],
    &[&[(3, 50), (97, 50)]],
    &[&[(50, 0), (96, 100), (4, 100)]],
    &[&[(6, 0), (94, 0), (94, 100), (6, 100)]],
    &[
        &[(50, 0), (100, 47), (80, 100), (20, 100), (0, 47)],
        &[(50, 0), (100, 20), (82, 100), (18, 100), (0, 20)],
        &[(50, 0), (100, 0), (82, 100), (18, 100), (0, 0)],
    ],
    &[
        &[(22, 0), (78, 0), (100, 50), (78, 100), (22, 100), (0, 50)],
        &[(0, 0), (50, 0), (100, 0), (100, 100), (50, 100), (0, 100)],
    ],
    &[&[(6, 0), (50, 0), (94, 0), (100, 50), (75, 100), (25, 100), (0, 50)]],
    &[&[(6, 0), (50, 0), (94, 0), (100, 50), (94, 100), (50, 100), (6, 100), (0, 50)]],
    &[&[(6, 0), (50, 0), (94, 0), (100, 50), (100, 100), (67, 100), (33, 100), (0, 100), (0, 50)]],
];

/// Card sizes (width, height) for a two-letter name, in order of preference.
const CARDS: [(u16, u16); 15] = [
    (40, 8),
    (34, 7),
    (28, 7),
    (24, 7),
    (28, 6),
    (24, 6),
    (26, 3),
    (22, 3),
    (18, 3),
    (16, 3),
    (16, 2),
    (12, 2),
    (9, 2),
    (16, 1),
    (9, 1),
];

/// Cards at least this wide are only used if together they cover at most this share of the picture.
const LARGE_CARD_WIDTH: u16 = 22;
const COVERED_PERCENT_MAX: u32 = 42;

/// Maximum size of the area used. Any larger, and the nodes would be too far apart to take in at a glance.
const SIZE_MAX: Size = Size::new(180, 38);

/// Minimum gap between two cards side by side.
const GAP: u16 = 3;

/// Minimum length of the lanes of a repair, which have long labels.
const LANE_CELLS: u16 = 40;

/// The width that we keep free for the name of a side.
const SIDE_NAME_CELLS: u16 = 34;

/// Maximum number of tiers of cards on one side of a partition.
const TIERS_MAX: u16 = 4;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Geometry {
    /// The area available to cards and links.
    pub(super) area: Rect,
    /// The cards' areas, in the order in which the caller listed the nodes.
    pub(super) cards: Vec<Rect>,
    /// The areas of a partition's sides, from left to right. Neighbouring sides meet in the middle of a tear.
    pub(super) sides: Vec<Rect>,
    pub(super) tears: Vec<Rect>,
    /// Other areas that no link or label may enter.
    pub(super) reserved: Vec<Rect>,
    /// Rules and titles. A link may cross them, but a label keeps off.
    pub(super) avoided: Vec<Rect>,
}

impl Geometry {
    /// Places the nodes clockwise, using the largest cards that fit. Cards grow by up to `name_cells` for long names.
    pub(super) fn ring(bounds: Rect, nodes: usize, name_cells: u16) -> Option<Geometry> {
        let arrangements = RING_POSITIONS.get(nodes.checked_sub(1)?)?;
        let area = padded(bounds);
        let cards = sizes(area, nodes, name_cells)
            .find_map(|size| arrangements.iter().find_map(|positions| arrange(area, positions, size)))?;
        Some(Geometry { area: bounds, cards, ..Geometry::default() })
    }

    /// Places the sides of a partition next to each other, with a tear between them. `sides` lists each side's card
    /// indexes. A side's first node gets the top position next to the tear. The first row is kept for side names.
    pub(super) fn split(bounds: Rect, sides: &[Vec<usize>], name_cells: u16) -> Option<Geometry> {
        let area = Rect { y: bounds.y + 1, height: bounds.height.checked_sub(1)?, ..bounds };
        let nodes = sides.iter().map(Vec::len).sum();
        let arranged = |tiers_max: u16, height_min: u16| {
            let shapes =
                [true, false].map(|has_own_tier| (2..=tiers_max).map(move |tiers| Shape { tiers, has_own_tier }));
            let mut sizes = sizes(padded(area), nodes, name_cells).filter(|size| size.height >= height_min);
            sizes.find_map(|size| {
                shapes.iter().cloned().flatten().find_map(|shape| shape.arrange(bounds, area, sides, size))
            })
        };
        // Prefer narrower cards to a tall stack, whose links would have to run around the cards.
        arranged(3, 3).or_else(|| arranged(TIERS_MAX, 1))
    }

    /// Places two cards opposite each other, and the others in a row below. The gap between the two is reserved for the
    /// lanes of a repair.
    pub(super) fn facing(bounds: Rect, nodes: usize, [left, right]: [usize; 2], name_cells: u16) -> Option<Geometry> {
        let area = padded(bounds);
        let others = nodes.checked_sub(2)? as u16;
        let mut below = (0..others).map(|index| (if others > 1 { 100 * index / (others - 1) } else { 50 }, 100));
        let position = |card: usize| match card {
            _ if card == left => Some((0, 0)),
            _ if card == right => Some((100, 0)),
            _ => below.next(),
        };
        let positions = Vec::from_iter((0..nodes).filter_map(position));
        // Large cards need three rows between them, for the links to the others.
        let has_room = |size: &Size| {
            let rows = if others == 0 { size.height } else { 2 * size.height + if size.height > 3 { 3 } else { 1 } };
            size.height >= 3 && 2 * size.width + LANE_CELLS <= area.width && rows <= area.height
        };
        let cards = sizes(area, 0, name_cells).filter(has_room).find_map(|size| arrange(area, &positions, size))?;
        let lanes = Rect { x: cards[left].right(), width: cards[right].x - cards[left].right(), ..cards[left] };
        Some(Geometry { area: bounds, cards, reserved: vec![lanes], ..Geometry::default() })
    }

    /// Places the leader at the top, and the others in a row below. The two areas beside the leader are reserved for the
    /// old and the new voters.
    pub(super) fn flanked(bounds: Rect, nodes: usize, leader: usize) -> Option<Geometry> {
        let area = padded(bounds);
        let others = (nodes as u16).checked_sub(1).filter(|others| *others > 0)?;
        let (lower_height, link_rows) = match area.height {
            16.. => (4, 4),
            10.. => (3, 2),
            _ => (2, 2),
        };
        let group_height = area.height.checked_sub(lower_height + link_rows).filter(|rows| *rows >= 4)?.min(8);
        let lower_width = ((area.width + GAP) / others).checked_sub(GAP).filter(|cells| *cells >= 9)?.min(26);
        let (leader_width, leader_height) =
            if area.width >= 100 && group_height >= 6 { (28, group_height) } else { (18, 3) };
        let group_width = (area.width.checked_sub(leader_width + 2 * GAP)? / 2).min(38);

        let percent = |index: u16| if others > 1 { 100 * index / (others - 1) } else { 50 };
        let lower = Vec::from_iter((0..others).map(|index| (percent(index), 100)));
        let mut cards = arrange(area, &lower, Size::new(lower_width, lower_height))?;
        cards.insert(leader, Rect::new(area.x + (area.width - leader_width) / 2, area.y, leader_width, leader_height));
        let reserved = [area.x, area.right() - group_width].map(|x| Rect::new(x, area.y, group_width, group_height));
        Some(Geometry { area: bounds, cards, reserved: reserved.into(), ..Geometry::default() })
    }

    pub(super) fn obstacles(&self) -> impl Iterator<Item = &Rect> {
        self.cards.iter().chain(&self.tears).chain(&self.reserved)
    }

    /// Returns true if `rect` is inside the area and covers nothing.
    pub(super) fn is_free(&self, rect: Rect) -> bool {
        let mut taken = self.obstacles().chain(&self.avoided);
        self.area.intersection(rect) == rect && !taken.any(|other| other.intersects(rect))
    }

    /// Returns true if `rect` is less than two columns beside a card, or directly above or below it.
    pub(super) fn touches_card(&self, rect: Rect) -> bool {
        let wider = Rect { x: rect.x.saturating_sub(2), width: rect.width + 4, ..rect };
        let taller = Rect { y: rect.y.saturating_sub(1), height: rect.height + 2, ..rect };
        self.cards.iter().any(|card| card.intersects(wider) || card.intersects(taller))
    }
}

/// Returns the centre of an area, leaving a margin if there is room and limiting the size to [`SIZE_MAX`].
fn padded(area: Rect) -> Rect {
    let width = area.width.saturating_sub(if area.width >= 100 { 6 } else { 2 }).min(SIZE_MAX.width);
    let height = area.height.saturating_sub(if area.height >= 23 || (15..20).contains(&area.height) { 2 } else { 0 });
    let height = height.min(SIZE_MAX.height);
    Rect::new(area.x + (area.width - width) / 2, area.y + (area.height - height) / 2, width, height)
}

/// Returns the card sizes to try, best first. Sizes that are widened for long names come before the plain sizes.
fn sizes(area: Rect, nodes: usize, name_cells: u16) -> impl Iterator<Item = Size> {
    let widened = CARDS.into_iter().flat_map(move |(width, height)| {
        // A large card has room for a long name anyway.
        let widenings = if height > 3 { [name_cells.saturating_sub(8); 2] } else { [name_cells, name_cells.min(4)] };
        widenings.map(|more| (width, Size::new(width + more, height)))
    });
    let plain = CARDS.map(|(width, height)| (width, Size::new(width, height)));
    let leaves_enough_space = move |(width, size): &(u16, Size)| {
        let covered = nodes as u32 * u32::from(size.width) * u32::from(size.height);
        *width < LARGE_CARD_WIDTH || covered * 100 <= area.area() * COVERED_PERCENT_MAX
    };
    widened.chain(plain).filter(leaves_enough_space).map(|(_, size)| size)
}

/// Places a card of the given size at each position. Returns `None` if the cards would be too close together.
fn arrange(area: Rect, positions: &[(u16, u16)], Size { width, height }: Size) -> Option<Vec<Rect>> {
    let free_width = area.width.checked_sub(width)?;
    let free_height = area.height.checked_sub(height)?;
    let share = |free: u16, percent: u16| (free * percent + 50) / 100;
    let card =
        |(x, y): &(u16, u16)| Rect::new(area.x + share(free_width, *x), area.y + share(free_height, *y), width, height);
    let cards = Vec::from_iter(positions.iter().map(card));
    let are_apart = |a: &Rect, b: &Rect| a.x.abs_diff(b.x) >= width + GAP || a.y.abs_diff(b.y) > height;
    (0..cards.len()).all(|index| cards[..index].iter().all(|other| are_apart(other, &cards[index]))).then_some(cards)
}

/// How the cards on one side of a partition are stacked.
#[derive(Clone, Copy)]
struct Shape {
    tiers: u16,
    /// True if the side's first node is alone in the top tier.
    has_own_tier: bool,
}

impl Shape {
    /// Returns the number of cards in each tier of a side.
    fn tiers_of(self, nodes: usize) -> Vec<u16> {
        let first = usize::from(self.has_own_tier);
        let others = nodes - first;
        let columns = others.div_ceil(usize::from(self.tiers) - first).max(1);
        let lower = (0..others).step_by(columns).map(|done| (others - done).min(columns) as u16);
        std::iter::repeat_n(1, first).chain(lower).collect()
    }

    /// Lays out all sides in this shape. Returns `None` if cards of this size do not fit.
    fn arrange(self, bounds: Rect, area: Rect, sides: &[Vec<usize>], size: Size) -> Option<Geometry> {
        // Leave a row above and below the cards, if there is room.
        let margin = u16::from(area.height >= 16);
        let inner = Rect { y: area.y + margin, height: area.height - 2 * margin, ..padded(area) };
        let tear_width = if area.width >= 100 { 5 } else { 3 };
        let tiers = Vec::from_iter(sides.iter().map(|side| self.tiers_of(side.len())));
        let columns = |tiers: &Vec<u16>| tiers.iter().copied().max().unwrap_or(1);
        // Each side keeps two cells between its cards and a tear.
        let needed = Vec::from_iter(tiers.iter().map(|tiers| columns(tiers) * (size.width + GAP) - GAP));
        let tears = sides.len() as u16 - 1;
        let spare = inner.width.checked_sub(needed.iter().sum::<u16>() + tears * (tear_width + 4))?;
        let tallest = tiers.iter().map(Vec::len).max()? as u16;
        // The links need two rows between the tiers of large cards.
        let rows_between = if size.height > 3 { 2 } else { 1 };
        if inner.height < tallest * (size.height + rows_between) - rows_between {
            return None;
        }

        let mut geometry =
            Geometry { area, cards: vec![Rect::ZERO; sides.iter().map(Vec::len).sum()], ..Geometry::default() };
        let shares = Vec::from_iter(tiers.iter().map(|tiers| if columns(tiers) == 1 { 3 } else { 2 }));
        let mut left = inner.x;
        let mut side_start = bounds.x;
        for (index, side) in sides.iter().enumerate() {
            // A single column gets a larger share of the spare cells, because its leader is right beside the tear.
            let side_area =
                Rect { x: left, width: needed[index] + spare * shares[index] / shares.iter().sum::<u16>(), ..inner };
            // The first side fills its tiers from the right, so that its first node is next to the tear.
            let positions = positions_on_side(side_area, &tiers[index], size, index == 0);
            for (node, position) in side.iter().zip(positions) {
                geometry.cards[*node] = Rect::new(position.x, position.y, size.width, size.height);
            }
            let tear = Rect { x: side_area.right() + 2, width: tear_width, ..bounds };
            let side_end = if index + 1 == sides.len() { bounds.right() } else { tear.x + tear_width / 2 };
            let whole = Rect { x: side_start, width: side_end - side_start, ..bounds };
            let name_cells = whole.width.min(SIDE_NAME_CELLS);
            geometry.sides.push(whole);
            geometry.avoided.push(Rect::new(whole.x + (whole.width - name_cells) / 2, whole.y, name_cells, 1));
            if index + 1 < sides.len() {
                geometry.tears.push(tear);
            }
            left = tear.right() + 2;
            side_start = side_end;
        }
        Some(geometry)
    }
}

/// Returns the upper left corners of the cards of one side.
fn positions_on_side(side_area: Rect, tiers: &[u16], size: Size, is_leftmost: bool) -> Vec<Position> {
    let spread = |free: u16, index: u16, count: u16| if count > 1 { free * index / (count - 1) } else { free / 2 };
    let free_width = side_area.width - size.width;
    let is_one_column = tiers.iter().all(|count| *count == 1);
    let mut positions = Vec::new();
    for (tier, count) in (0..).zip(tiers.iter().copied()) {
        // A lone node also goes at the top, opposite the other side's leader.
        let y = side_area.y + spread(side_area.height - size.height, tier, (tiers.len() as u16).max(2));
        for index in 0..count {
            // Keep a single column away from the tear, to leave room for the messages that end there.
            let from_tear = if is_one_column { free_width } else { spread(free_width, index, count) };
            positions
                .push(Position::new(side_area.x + if is_leftmost { free_width - from_tear } else { from_tear }, y));
        }
    }
    positions
}
