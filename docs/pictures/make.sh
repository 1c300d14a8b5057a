#!/bin/sh
# Draws the pictures of the manual from a recording of a real cluster (made by record.sh), from lessons, and by following
# the console's tutorial. That needs tmux and python3.
#
#   cargo build --release --workspace --bins --examples && docs/pictures/make.sh
set -eu
cd "$(dirname "$0")"
program=${RAFTDECK:-../../target/release/raftdeck}
unset NO_COLOR
export LC_ALL=C.UTF-8 TZ=UTC

# NAME SIZE AT KEYS
draw() {
  rm -f "$1.svg"
  "$program" --config /dev/null --theme dark replay demo.jsonl --svg "$1.svg" --size "$2" --at "$3" --keys "$4"
}

draw votes 80x24 1700ms '3 m'

RAFTDECK=$program ./overview.sh
RAFTDECK=$program ./slow-motion.sh

# Lessons run in the simulator, which gives the same result every time.
for lesson in split-brain how-an-entry-is-committed; do
  rm -f "$lesson.svg"
  "$program" --config /dev/null --theme dark learn "$lesson" --svg "$lesson.svg"
done

# The tutorial runs on real nodes, so its leaders and times differ between runs.
python3 ../check/screenshots.py "$(dirname "$program")"
python3 ../check/stopped_clock.py "$(dirname "$program")"
python3 ../check/film.py "$(dirname "$program")"
