//! Health checks. Each side checks the nodes itself, unless one proxy has both.

pub mod check;
mod last_resort;
