//! Shows one line of progress for each host.

use super::{message::ProgressMessage, screen::Screen};
use crate::output::{escape_control, print_raw, terminal_size};
use std::cell::RefCell;

pub struct Progress {
    screen: RefCell<Screen>,
}

impl Progress {
    pub fn new(names: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let names: Vec<_> = names.into_iter().collect();
        // The cursor cannot return to a line that has left the screen.
        let fits = terminal_size().is_some_and(|size| names.len() < size.rows);
        let screen = if fits { Screen::for_stdout() } else { Screen::plain() };

        let progress = Self { screen: RefCell::new(screen) };
        names.iter().for_each(|name| progress.set(name.as_ref(), ""));
        progress
    }

    pub fn set(&self, name: &str, text: &str) {
        let line = ProgressMessage::Line {
            id: escape_control(name).into(),
            text: escape_control(text).into(),
            bar: None,
        };
        // A closed standard output must not stop a host in the middle of a step.
        let _ = print_raw(&self.screen.borrow_mut().draw(&line));
    }
}
