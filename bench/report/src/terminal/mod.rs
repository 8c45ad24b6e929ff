//! The summary as text for the terminal. Start at `report`.

pub mod details;
pub mod lines;
pub mod overview;
pub mod report;
pub mod verdict_lines;
