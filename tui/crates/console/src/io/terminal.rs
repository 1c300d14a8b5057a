//! Sets up the terminal, and restores it however the console ends.
//!
//! Invariants:
//! - [`leave`] is idempotent and safe to call at any time, from any thread. Both `Screen`'s drop and the panic hook
//!   call it;
//! - the console never queries the terminal, because startup would hang if no reply came (tmux, a slow link);
//! - each frame is a single write, wrapped in a synchronized update, so a partial frame is never visible.

use std::{
    io::{self, Stdout},
    panic,
    sync::{
        Once,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use crossterm::{
    clipboard::CopyToClipboard,
    cursor, event, execute, queue,
    style::Colored,
    terminal::{
        BeginSynchronizedUpdate, Clear, ClearType, EndSynchronizedUpdate, EnterAlternateScreen, LeaveAlternateScreen,
        disable_raw_mode, enable_raw_mode,
    },
};
use ratatui::{
    Frame, Terminal,
    backend::{Backend as _, CrosstermBackend},
    layout::Rect,
};
use rustix::process::{Signal, kill_current_process_group};

use super::{frame::FrameWriter, simulator};

/// True while the terminal is set up for the console, and so needs restoring.
static ENTERED: AtomicBool = AtomicBool::new(false);
static HOOK: Once = Once::new();

/// The terminal while the console uses it. Restored on drop.
pub(crate) struct Screen {
    terminal: Terminal<CrosstermBackend<FrameWriter<Stdout>>>,
    mouse: bool,
}

impl Screen {
    /// Sets up the terminal, and installs a panic hook that restores it before the panic message is printed.
    pub(crate) fn enter() -> io::Result<Screen> {
        HOOK.call_once(|| {
            let before = panic::take_hook();
            panic::set_hook(Box::new(move |info| {
                // The simulator catches its own panics, and the console displays them.
                if thread::current().name() != Some(simulator::THREAD) {
                    leave();
                    before(info);
                }
            }));
        });
        // Our theme handles NO_COLOR. The library's own handling would also remove bold and reverse video.
        Colored::set_ansi_color_disabled(false);
        enter_raw_screen()?;
        let out = FrameWriter::new(io::stdout());
        let terminal = Terminal::new(CrosstermBackend::new(out));
        terminal.map(|terminal| Screen { terminal, mouse: false }).inspect_err(|_| leave())
    }

    /// Draws a frame. Fails if another thread has panicked and the hook has restored the terminal, because we must not
    /// draw over the panic message.
    pub(crate) fn draw(&mut self, view: impl FnOnce(&mut Frame<'_>)) -> io::Result<()> {
        if !ENTERED.load(Ordering::SeqCst) {
            return Err(io::Error::other("a part of the console panicked"));
        }
        self.terminal.autoresize()?;
        view(&mut self.terminal.get_frame());
        // We avoid `Terminal::draw`, which would flush before the synchronized update ends.
        queue!(self.terminal.backend_mut(), BeginSynchronizedUpdate)?;
        self.terminal.flush()?;
        self.terminal.swap_buffers();
        queue!(self.terminal.backend_mut(), EndSynchronizedUpdate)?;
        self.terminal.backend_mut().flush()
    }

    pub(crate) fn size(&self) -> io::Result<Rect> {
        let size = self.terminal.size()?;
        Ok(Rect::new(0, 0, size.width, size.height))
    }

    /// Copies a text to the terminal's clipboard (OSC 52).
    pub(crate) fn copy(&self, text: &str) -> io::Result<()> {
        execute!(io::stdout(), CopyToClipboard::to_clipboard_from(text))
    }

    /// Captures the mouse, or releases it so that the terminal can select text.
    pub(crate) fn mouse(&mut self, on: bool) -> io::Result<()> {
        self.mouse = on;
        match on {
            true => execute!(io::stdout(), event::EnableMouseCapture),
            false => execute!(io::stdout(), event::DisableMouseCapture),
        }
    }

    /// Makes the next frame draw every cell.
    pub(crate) fn repaint(&mut self) -> io::Result<()> {
        self.terminal.resize(self.size()?)
    }

    /// Suspends the process, like Ctrl-Z in other programs. The process may stop only after this returns. Call
    /// [`Screen::resume`] once it has been continued.
    pub(crate) fn suspend(&mut self) -> io::Result<()> {
        leave();
        // Stop the whole process group. If a script started us, the shell only takes over once the script stops too.
        kill_current_process_group(Signal::TSTP)?;
        Ok(())
    }

    /// Sets up the terminal again after the process was suspended or the editor has run.
    pub(crate) fn resume(&mut self) -> io::Result<()> {
        ENTERED.store(false, Ordering::SeqCst);
        enter_raw_screen()?;
        if self.mouse {
            self.mouse(true)?;
        }
        self.repaint()
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        leave();
    }
}

/// Switches the terminal to raw mode and the alternate screen.
fn enter_raw_screen() -> io::Result<()> {
    enable_raw_mode()?;
    ENTERED.store(true, Ordering::SeqCst);
    // Clear the screen explicitly. By default, GNU screen has no alternate screen, so the shell's text would remain.
    let clear = Clear(ClearType::All);
    execute!(io::stdout(), EnterAlternateScreen, clear, event::EnableBracketedPaste, cursor::Hide)
        .inspect_err(|_| leave())
}

/// Restores the terminal. Errors are ignored, because the process ends anyway.
pub(crate) fn leave() {
    if ENTERED.swap(false, Ordering::SeqCst) {
        let _ = execute!(
            io::stdout(),
            EndSynchronizedUpdate,
            event::DisableBracketedPaste,
            event::DisableMouseCapture,
            event::DisableFocusChange,
            Clear(ClearType::All),
            cursor::MoveTo(0, 0),
            LeaveAlternateScreen,
            cursor::Show
        );
        let _ = disable_raw_mode();
    }
}
