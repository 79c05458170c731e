//! Fits a table to the terminal. If the terminal is too narrow, long names are shortened and whole
//! columns are left out.

use super::screen::{OutputTerminal, StyledText, TextEmphasis, truncate_end, truncate_middle};
use unicode_width::UnicodeWidthStr;

const SPACES_BETWEEN_COLUMNS: usize = 2;

/// How many layouts a table has, from the widest to the narrowest. Each layout is called a step.
const LAYOUT_COUNT: usize = 6;

/// As a minimum width in [`Column::min_widths`]: the column keeps its full width at this step.
pub(super) const FULL_WIDTH: usize = usize::MAX;

/// As a minimum width in [`Column::min_widths`]: the column is left out at this step.
pub(super) const HIDDEN: usize = 0;

pub(super) struct Column {
    pub(super) heading: &'static str,
    /// The column's minimum width at each step. The table uses the first step that fits the
    /// terminal, and gives the remaining room to the columns that were cut.
    pub(super) min_widths: [usize; LAYOUT_COUNT],
    /// The column contains names, which are shortened in the middle instead of at the end.
    pub(super) has_names: bool,
}

/// The state of a table's layout: the greatest width that each column has needed so far. `--watch`
/// keeps this state between refreshes, so that the column widths do not keep changing.
#[derive(Default)]
pub(super) struct TableLayout {
    widest: Vec<usize>,
    /// The heading line that was printed last. A new heading line is printed only if it differs.
    headings: String,
}

impl TableLayout {
    /// Begins another table, with columns as wide as before.
    pub(super) fn begin_new_table(&mut self) {
        self.headings.clear();
    }

    /// Formats `rows`. The headings come first if these are the table's first rows, or if the
    /// column widths have changed. A column without any text is left out.
    pub(super) fn format_rows<const N: usize>(
        &mut self,
        screen: OutputTerminal,
        columns: &[Column; N],
        rows: &[[StyledText; N]],
    ) -> String {
        self.widest.resize(N, 0);
        for (at, widest) in self.widest.iter_mut().enumerate() {
            let width = rows.iter().map(|row| row[at].text.width()).max();
            if width != Some(0) {
                *widest = (*widest).max(columns[at].heading.len()).max(width.unwrap_or_default());
            }
        }
        let widths = self.fit_column_widths(columns, screen.width);
        let line = |row: &[StyledText; N]| {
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
                line += &screen.apply_emphasis(cell.emphasis, &text);
                line += &" ".repeat(width.saturating_sub(text.width()) + SPACES_BETWEEN_COLUMNS);
            }
            line.trim_end().to_owned() + "\n"
        };
        let headings =
            line(&columns.each_ref().map(|column| TextEmphasis::Heading.cell(column.heading)));
        let is_new = std::mem::replace(&mut self.headings, headings.clone()) != headings;
        String::from_iter(is_new.then_some(headings)) + &rows.iter().map(line).collect::<String>()
    }

    fn fit_column_widths<const N: usize>(&self, columns: &[Column; N], room: usize) -> [usize; N] {
        let at_step = |step: usize| {
            std::array::from_fn(|at| self.widest[at].min(columns[at].min_widths[step]))
        };
        let total = |widths: &[usize; N]| {
            let shown = widths.iter().filter(|width| **width != HIDDEN);
            shown
                .map(|width| width + SPACES_BETWEEN_COLUMNS)
                .sum::<usize>()
                .saturating_sub(SPACES_BETWEEN_COLUMNS)
        };
        let fitting = (0..LAYOUT_COUNT).map(at_step).find(|widths| total(widths) <= room);
        let mut widths = fitting.unwrap_or_else(|| at_step(LAYOUT_COUNT - 1));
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
    use super::{Column, FULL_WIDTH, HIDDEN, OutputTerminal, TableLayout};

    const COLUMNS: [Column; 3] = [
        Column { heading: "LOCK", min_widths: [8, 8, 8, 8, 8, 5], has_names: true },
        Column {
            heading: "TOOK",
            min_widths: [FULL_WIDTH, HIDDEN, HIDDEN, HIDDEN, HIDDEN, HIDDEN],
            has_names: false,
        },
        Column { heading: "STATE", min_widths: [FULL_WIDTH; 6], has_names: false },
    ];

    fn draw(grid: &mut TableLayout, width: usize, row: [&str; 3]) -> String {
        let screen = OutputTerminal { width, height: 24, has_colour: false };
        grid.begin_new_table();
        grid.format_rows(screen, &COLUMNS, &[row.map(|text| text.to_owned().into())])
    }

    #[test]
    fn names_are_cut_and_then_whole_columns_go() {
        let row =
            |width| draw(&mut TableLayout::default(), width, ["prod-eu-backup", "3m40s", "idle"]);
        assert_eq!(row(80), "LOCK            TOOK   STATE\nprod-eu-backup  3m40s  idle\n");
        assert_eq!(row(23), "LOCK       TOOK   STATE\nprod…ckup  3m40s  idle\n");
        assert_eq!(row(21), "LOCK            STATE\nprod-eu-backup  idle\n");
        for width in 1..30 {
            assert!(row(width).lines().all(|line| line.chars().count() <= width), "{}", row(width));
        }
    }

    #[test]
    fn a_column_appears_with_its_first_text_and_never_shrinks() {
        let mut grid = TableLayout::default();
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
