//! Fits a table to the terminal. If the terminal is too narrow, long names are shortened and whole
//! columns are left out.

use super::screen::{Cell, Screen, Tone, truncate_end, truncate_middle};
use unicode_width::UnicodeWidthStr;

const COLUMN_GAP: usize = 2;

/// How many layouts a table has, from the widest to the narrowest. Each layout is called a step.
const LAYOUT_STEPS: usize = 6;

/// As a minimum width in [`Column::min_widths`]: the column keeps its full width at this step.
pub(super) const FULL_WIDTH: usize = usize::MAX;

/// As a minimum width in [`Column::min_widths`]: the column is left out at this step.
pub(super) const HIDDEN: usize = 0;

pub(super) struct Column {
    pub(super) heading: &'static str,
    /// The column's minimum width at each step. The table uses the first step that fits the
    /// terminal, and gives the remaining room to the columns that were cut.
    pub(super) min_widths: [usize; LAYOUT_STEPS],
    /// The column contains names, which are shortened in the middle instead of at the end.
    pub(super) has_names: bool,
}

/// The widest text that each column has had. `--watch` keeps the grid, so that its columns do not
/// jump to and fro.
#[derive(Default)]
pub(super) struct Grid {
    widest: Vec<usize>,
    /// The headings above the rows that were drawn last.
    headings: String,
}

impl Grid {
    /// Begins another table, with columns as wide as before.
    pub(super) fn begin(&mut self) {
        self.headings.clear();
    }

    /// Formats `rows`. The headings come first if these are the table's first rows, or if the
    /// column widths have changed. A column without any text is left out.
    pub(super) fn draw<const N: usize>(
        &mut self,
        screen: Screen,
        columns: &[Column; N],
        rows: &[[Cell; N]],
    ) -> String {
        self.widest.resize(N, 0);
        for (at, widest) in self.widest.iter_mut().enumerate() {
            let width = rows.iter().map(|row| row[at].text.width()).max();
            if width != Some(0) {
                *widest = (*widest).max(columns[at].heading.len()).max(width.unwrap_or_default());
            }
        }
        let widths = self.fit_column_widths(columns, screen.width);
        let line = |row: &[Cell; N]| {
            let mut line = String::new();
            for ((cell, column), width) in
                row.iter().zip(columns).zip(widths).filter(|(_, width)| *width != HIDDEN)
            {
                let text = if cell.text.is_empty() { "-" } else { &cell.text };
                let text = if column.has_names {
                    truncate_middle(text, width)
                } else {
                    truncate_end(text, width)
                };
                line += &screen.paint(cell.tone, &text);
                line += &" ".repeat(width.saturating_sub(text.width()) + COLUMN_GAP);
            }
            line.trim_end().to_owned() + "\n"
        };
        let headings = line(&columns.each_ref().map(|column| Tone::Heading.cell(column.heading)));
        let is_new = std::mem::replace(&mut self.headings, headings.clone()) != headings;
        String::from_iter(is_new.then_some(headings)) + &rows.iter().map(line).collect::<String>()
    }

    fn fit_column_widths<const N: usize>(&self, columns: &[Column; N], room: usize) -> [usize; N] {
        let at_step = |step: usize| {
            std::array::from_fn(|at| self.widest[at].min(columns[at].min_widths[step]))
        };
        let total = |widths: &[usize; N]| {
            let shown = widths.iter().filter(|width| **width != HIDDEN);
            shown.map(|width| width + COLUMN_GAP).sum::<usize>().saturating_sub(COLUMN_GAP)
        };
        let fitting = (0..LAYOUT_STEPS).map(at_step).find(|widths| total(widths) <= room);
        let mut widths = fitting.unwrap_or_else(|| at_step(LAYOUT_STEPS - 1));
        while total(&widths) > room
            && let Some(widest) = widths.iter_mut().max()
        {
            *widest -= 1;
        }
        while total(&widths) < room {
            let are_cut = (0..N).filter(|at| (1..self.widest[*at]).contains(&widths[*at]));
            let Some(narrowest) = are_cut.min_by_key(|at| widths[*at]) else { break };
            widths[narrowest] += 1;
        }
        widths
    }
}

#[cfg(test)]
mod tests {
    use super::{Column, FULL_WIDTH, Grid, HIDDEN, Screen};

    const COLUMNS: [Column; 3] = [
        Column { heading: "LOCK", min_widths: [8, 8, 8, 8, 8, 5], has_names: true },
        Column {
            heading: "TOOK",
            min_widths: [FULL_WIDTH, HIDDEN, HIDDEN, HIDDEN, HIDDEN, HIDDEN],
            has_names: false,
        },
        Column { heading: "STATE", min_widths: [FULL_WIDTH; 6], has_names: false },
    ];

    fn draw(grid: &mut Grid, width: usize, row: [&str; 3]) -> String {
        let screen = Screen { width, height: 24, has_colour: false };
        grid.begin();
        grid.draw(screen, &COLUMNS, &[row.map(|text| text.to_owned().into())])
    }

    #[test]
    fn names_are_cut_and_then_whole_columns_go() {
        let row = |width| draw(&mut Grid::default(), width, ["prod-eu-backup", "3m40s", "idle"]);
        assert_eq!(row(80), "LOCK            TOOK   STATE\nprod-eu-backup  3m40s  idle\n");
        assert_eq!(row(23), "LOCK       TOOK   STATE\nprod…ckup  3m40s  idle\n");
        assert_eq!(row(21), "LOCK            STATE\nprod-eu-backup  idle\n");
        for width in 1..30 {
            assert!(row(width).lines().all(|line| line.chars().count() <= width), "{}", row(width));
        }
    }

    #[test]
    fn a_column_appears_with_its_first_text_and_never_shrinks() {
        let mut grid = Grid::default();
        assert_eq!(draw(&mut grid, 80, ["job", "", "idle"]), "LOCK  STATE\njob   idle\n");
        assert_eq!(
            draw(&mut grid, 80, ["job", "3m40s", "idle"]),
            "LOCK  TOOK   STATE\njob   3m40s  idle\n"
        );
        assert_eq!(
            draw(&mut grid, 80, ["job", "", "idle"]),
            "LOCK  TOOK   STATE\njob   -      idle\n"
        );
    }
}
