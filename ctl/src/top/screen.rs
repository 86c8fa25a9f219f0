//! The interactive view. [`View`] is pure: it takes keys and samples, and draws into a frame.

use super::members::Members;
use super::sample::Sample;
use super::tables;
use crate::Result;
use prost::bytes::Bytes;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Style, Stylize};
use ratatui::text::Line;
use ratatui::widgets::{List, ListState};
use ratatui::{DefaultTerminal, Frame};
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// How often the keyboard is polled.
const POLL: Duration = Duration::from_millis(50);
/// More pending events than this wait for the next poll.
const EVENTS_MAX: usize = 64;
const HELP: &str = "q quit   up/down select   enter open   left back   c connections";

/// What a key asks for.
#[derive(Debug, PartialEq)]
enum Action {
    Open(Bytes),
    Quit,
}

struct View {
    sample: Sample,
    /// The selected child. It is kept by name, because the order changes with every sample.
    selected: Option<Bytes>,
    has_connections: bool,
}

impl View {
    fn position(&self) -> usize {
        let mut rows = self.sample.prefixes.iter();
        let found = rows.position(|row| Some(&row.name) == self.selected.as_ref());
        found.unwrap_or(0)
    }

    fn select(&mut self, position: usize) {
        if let Some(row) = self.sample.prefixes.get(position) {
            self.selected = Some(row.name.clone());
        }
    }

    fn press(&mut self, key: KeyEvent) -> Option<Action> {
        match key.code {
            KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => {
                return Some(Action::Quit);
            }
            KeyCode::Char('q') | KeyCode::Esc => return Some(Action::Quit),
            KeyCode::Char('c') => self.has_connections = !self.has_connections,
            KeyCode::Up | KeyCode::Char('k') => self.select(self.position().saturating_sub(1)),
            KeyCode::Down | KeyCode::Char('j') => self.select(self.position() + 1),
            KeyCode::Enter | KeyCode::Right | KeyCode::Char('l') => {
                let row = self.sample.prefixes.get(self.position())?;
                return (!row.is_key).then(|| Action::Open(row.name.clone()));
            }
            KeyCode::Left | KeyCode::Backspace | KeyCode::Char('h') => {
                let prefix = &self.sample.prefix;
                let slash = prefix
                    .split_last()?
                    .1
                    .iter()
                    .rposition(|&byte| byte == b'/');
                self.selected = Some(prefix.clone());
                return Some(Action::Open(prefix.slice(..slash.map_or(0, |at| at + 1))));
            }
            _ => {}
        }
        None
    }

    fn draw(&self, frame: &mut Frame<'_>) {
        let (sample, width) = (&self.sample, frame.area().width.into());
        let note = tables::note(sample);
        let [members, prefixes, clients, keys, note_area, help] = Layout::vertical([
            Constraint::Length(sample.members.len() as u16 + 1),
            Constraint::Fill(3),
            Constraint::Fill(2),
            Constraint::Fill(2),
            Constraint::Length(note.is_some().into()),
            Constraint::Length(1),
        ])
        .areas(frame.area());
        draw_table(frame, members, &tables::members(sample, width), None);
        // The total comes before the children.
        let selected = (!sample.prefixes.is_empty()).then(|| self.position() + 1);
        draw_table(frame, prefixes, &tables::prefixes(sample, width), selected);
        draw_table(
            frame,
            clients,
            &tables::clients(sample, self.has_connections, width),
            None,
        );
        draw_table(frame, keys, &tables::hot_keys(sample, width), None);
        frame.render_widget(Line::from(note.unwrap_or_default()), note_area);
        frame.render_widget(Line::from(HELP).dim(), help);
    }

    /// Handles the keys that were pressed, and draws.
    fn update(&mut self, terminal: &mut DefaultTerminal) -> io::Result<Option<Action>> {
        let mut action = None;
        for _ in 0..EVENTS_MAX {
            if action.is_some() || !event::poll(Duration::ZERO)? {
                break;
            }
            if let Event::Key(key) = event::read()?
                && key.kind == KeyEventKind::Press
            {
                action = self.press(key);
            }
        }
        terminal.draw(|frame| self.draw(frame))?;
        Ok(action)
    }
}

fn draw_table(frame: &mut Frame<'_>, area: Rect, table: &str, selected: Option<usize>) {
    let [top, rest] = Layout::vertical([Constraint::Length(1), Constraint::Fill(1)]).areas(area);
    let mut lines = table.lines();
    frame.render_widget(Line::from(lines.next().unwrap_or_default()).reversed(), top);
    let list = List::new(lines).highlight_style(Style::new().bold().underlined());
    frame.render_stateful_widget(
        list,
        rest,
        &mut ListState::default().with_selected(selected),
    );
}

/// Shows samples until the user quits. The terminal is restored on every way out, panics and SIGTERM included.
pub async fn run(
    members: Members<'_>,
    sample: Sample,
    interval: Duration,
    has_connections: bool,
) -> Result<()> {
    let view = View {
        sample,
        selected: None,
        has_connections,
    };
    let outcome = async {
        let mut terminated = signal(SignalKind::terminate())?;
        let mut terminal = ratatui::try_init()?;
        tokio::select! {
            outcome = follow(&mut terminal, members, view, interval) => outcome,
            _ = terminated.recv() => Ok(()),
        }
    };
    let outcome: io::Result<()> = outcome.await;
    let restored = ratatui::try_restore();
    outcome
        .and(restored)
        .map_err(|error| format!("cannot use the terminal: {error}: try --once"))
}

async fn follow(
    terminal: &mut DefaultTerminal,
    mut members: Members<'_>,
    mut view: View,
    interval: Duration,
) -> io::Result<()> {
    let (mut prefix, mut pause) = (view.sample.prefix.clone(), interval);
    loop {
        let (members, asked, wait) = (&mut members, prefix.clone(), pause);
        let mut next = pin!(async move {
            tokio::time::sleep(wait).await;
            members.sample(asked).await
        });
        // The keyboard works while a member is slow.
        pause = loop {
            match view.update(terminal)? {
                Some(Action::Quit) => return Ok(()),
                Some(Action::Open(other)) => {
                    prefix = other;
                    break Duration::ZERO;
                }
                None => {}
            }
            if let Ok(sample) = tokio::time::timeout(POLL, &mut next).await {
                view.sample = sample;
                break interval;
            }
        };
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::super::sample::tests::example;
    use super::*;
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    fn view() -> View {
        View {
            sample: example(),
            selected: None,
            has_connections: false,
        }
    }

    fn screen(view: &View, width: u16, height: u16) -> String {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        terminal.draw(|frame| view.draw(frame)).unwrap();
        let cells = terminal.backend().buffer().content.iter();
        cells.map(|cell| cell.symbol()).collect()
    }

    #[test]
    fn names_are_escaped_on_the_screen_and_in_a_pipe() {
        let mut view = view();
        assert!(!screen(&view, 120, 30).contains("192.0.2.1:1"));
        assert_eq!(view.press(KeyCode::Char('c').into()), None);
        for shown in [
            screen(&view, 120, 30),
            tables::text(&view.sample, true, usize::MAX),
        ] {
            assert!(
                !shown.contains(|c: char| c.is_control() && c != '\n'),
                "{shown:?}"
            );
            for name in [
                r"/busy\u001b[2J/key\u000a",
                r"user eve\u001b]0;x\u0007",
                "192.0.2.1:1 to b",
            ] {
                assert!(shown.contains(name), "{name} in {shown}");
            }
        }
        assert_eq!(screen(&view, 1, 1).chars().count(), 1);
    }

    #[test]
    fn rates_that_include_rejections_say_so() {
        let mut view = view();
        for rejections in [0.0, 5.0] {
            let traffic = view.sample.members[1].traffic.as_mut().unwrap();
            traffic.rejections_per_second = rejections;
            for shown in [screen(&view, 80, 24), tables::text(&view.sample, false, 80)] {
                let has_note = shown.contains("WRITE/S include the rejected requests.");
                assert_eq!(has_note, rejections > 0.0, "{shown}");
            }
        }
    }

    #[test]
    fn long_names_stay_distinct_in_80_columns() {
        let mut view = view();
        let parent = "/registry/apiextensions.k8s.io/customresourcedefinitions/";
        view.sample.prefix = parent.into();
        view.sample.prefixes[0].name = format!("{parent}kube-system/").into();
        view.sample.prefixes[1].name = format!("{parent}{}-child/", "界".repeat(40)).into();
        view.sample.hot_keys[0].name = format!("{parent}kube-system/web-1").into();
        let shown = screen(&view, 80, 24);
        for name in [" kube-system/ ", "-child/", "/web-1", "SIZE"] {
            assert!(shown.contains(name), "{name} in {shown}");
        }
    }

    #[test]
    fn keys_open_the_selected_child_and_the_parent() {
        let mut view = view();
        for code in [KeyCode::Up, KeyCode::Down, KeyCode::Down] {
            assert_eq!(view.press(code.into()), None);
        }
        view.sample.prefixes.reverse();
        let open = |prefix: &'static str| Some(Action::Open(prefix.into()));
        assert_eq!(view.press(KeyCode::Enter.into()), open("/archive/"));
        for (prefix, parent) in [("/a/b/", open("/a/")), ("/", open("")), ("", None)] {
            view.sample.prefix = prefix.into();
            assert_eq!(view.press(KeyCode::Left.into()), parent);
        }
        let interrupt = KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL);
        assert_eq!(view.press(interrupt), Some(Action::Quit));
    }
}
