//! Ordeal's verdicts on the reference server of `tests/reference`, compared with the server's own record of each run.

mod agreement;
mod causes;
mod combinations;
mod draw;
mod effects;
mod nights;
mod run;
