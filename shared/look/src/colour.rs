//! RGB colours, with mixing and conversion to the nearest of a terminal's 256 colours.

/// Colours 16 to 231 form a 6×6×6 cube, in which red, green and blue each take one of these values.
const CUBE_LEVELS: [u8; 6] = [0, 95, 135, 175, 215, 255];
const CUBE_START: u8 = 16;

/// Colours 232 to 255 are greys, from 8 upwards in steps of 10.
const GREYS_START: u8 = 232;

/// A colour counts as grey if its channels differ by less than this.
const GREY_SPREAD: u8 = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rgb(pub u8, pub u8, pub u8);

impl Rgb {
    pub const fn hex(value: u32) -> Rgb {
        let [_, red, green, blue] = value.to_be_bytes();
        Rgb(red, green, blue)
    }

    /// Blends this colour with `other`. 0 percent gives this colour, and 100 gives `other`.
    #[must_use]
    pub fn mix(self, other: Rgb, percent: u8) -> Rgb {
        let percent = u16::from(percent.min(100));
        let channel = |from: u8, to: u8| ((u16::from(from) * (100 - percent) + u16::from(to) * percent) / 100) as u8;
        Rgb(channel(self.0, other.0), channel(self.1, other.1), channel(self.2, other.2))
    }

    /// Converts an index in the 256-colour palette to RGB. Returns `None` for the first 16, which each terminal defines
    /// for itself.
    pub fn of_index(index: u8) -> Option<Rgb> {
        if let Some(step) = index.checked_sub(GREYS_START) {
            let grey = 8 + 10 * step;
            return Some(Rgb(grey, grey, grey));
        }
        let place = usize::from(index.checked_sub(CUBE_START)?);
        Some(Rgb(CUBE_LEVELS[place / 36], CUBE_LEVELS[place / 6 % 6], CUBE_LEVELS[place % 6]))
    }

    /// Returns the nearest of the 256 colours. A dark colour keeps its hue even if a grey is nearer, because hues carry
    /// meaning.
    pub fn to_index(self) -> u8 {
        let channels = [self.0, self.1, self.2];
        let lowest = self.0.min(self.1).min(self.2);
        let highest = self.0.max(self.1).max(self.2);
        if highest - lowest < GREY_SPREAD {
            let mean = channels.into_iter().map(u16::from).sum::<u16>() / 3;
            // The greys end at 238, so use the cube's white for anything much lighter. Otherwise round to the nearest
            // grey.
            return match mean {
                247.. => GREYS_START - 1,
                _ => GREYS_START + (mean.saturating_sub(3) / 10).min(23) as u8,
            };
        }
        let nearest = |value: u8| (0..6).min_by_key(|level| CUBE_LEVELS[usize::from(*level)].abs_diff(value));
        let mut levels: [u8; 3] = channels.map(|value| nearest(value).unwrap_or_default());
        // Rounding has turned the colour into a grey, so nudge one channel to bring the hue back.
        if levels == [levels[0]; 3] {
            let strongest = channels.iter().position(|value| *value == highest).unwrap_or_default();
            let weakest = channels.iter().position(|value| *value == lowest).unwrap_or_default();
            if levels[strongest] < 5 {
                levels[strongest] += 1;
            } else {
                levels[weakest] -= 1;
            }
        }
        CUBE_START + 36 * levels[0] + 6 * levels[1] + levels[2]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_of_the_256_colours_is_near_itself() {
        for index in CUBE_START..=u8::MAX {
            let colour = Rgb::of_index(index).unwrap();
            let found = Rgb::of_index(colour.to_index()).unwrap();
            let distance = colour.0.abs_diff(found.0).max(colour.1.abs_diff(found.1)).max(colour.2.abs_diff(found.2));
            assert!(distance <= 8, "{index}: {colour:?} became {found:?}");
        }
    }

    #[test]
    fn a_dark_red_stays_red() {
        assert_eq!(Rgb::of_index(Rgb::hex(0x0045_212a).to_index()), Some(Rgb(95, 0, 0)));
    }
}
