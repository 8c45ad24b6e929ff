//! The summary as text for the terminal. Start at `report`.

mod details;
mod lines;
mod overview;
pub mod report;
mod verdict_lines;
