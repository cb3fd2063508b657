//! Checks histories that are given as the texts of their files.

use ordeal_history::Verdict;
use ordeal_history::check::isolation::ConsistencyModel;
use ordeal_history::check::{CheckError, Pipeline};
use ordeal_history::formats::{FormatError, Input};
use tempfile::TempDir;

/// The files of one history, and the way to read them.
pub struct Files {
    pub input: Input,
    model: Option<&'static str>,
    promise: Option<&'static str>,
    _dir: TempDir,
}

impl Files {
    pub fn of(texts: &[impl AsRef<str>]) -> Files {
        let dir = tempfile::tempdir().expect("a directory");
        let mut paths = Vec::new();
        for (at, text) in texts.iter().enumerate() {
            paths.push(dir.path().join(at.to_string()));
            std::fs::write(&paths[at], text.as_ref()).expect("a file");
        }
        let mut input = Input::new(&paths.remove(0), None);
        input.other_files = paths;
        Files { input, model: None, promise: None, _dir: dir }
    }

    pub fn model(self, model: &'static str) -> Files {
        Files { model: Some(model), ..self }
    }

    pub fn promise(self, promise: &'static str) -> Files {
        Files { promise: Some(promise), ..self }
    }

    pub fn columns(mut self, columns: &str) -> Files {
        self.input.columns = columns.parse().expect("names of columns");
        self
    }

    pub fn check(&self) -> Result<Verdict, String> {
        self.run().map_err(|error| error.to_string())
    }

    /// Makes the assumptions that a refusal proposes, and returns them.
    pub fn settle(&mut self) -> Option<String> {
        let Err(CheckError::Format(FormatError::Doubtful { doubts, .. })) = self.run() else { return None };
        self.input.columns.extend(&doubts.assumptions().parse().expect("assumptions"));
        Some(doubts.assumptions())
    }

    fn run(&self) -> Result<Verdict, CheckError> {
        let model = self.model.map(|model| model.parse().expect("a model"));
        let mut pipeline = Pipeline::new(self.input.clone(), model)?;
        pipeline
            .consistency_models
            .extend(self.promise.map(|promise| promise.parse::<ConsistencyModel>().expect("a promise")));
        Ok(pipeline.run(&|_| {})?.analysis.verdict)
    }

    #[track_caller]
    pub fn is_refused(&self, reason: &str) {
        let result = self.check();
        assert!(result.as_ref().is_err_and(|error| error.contains(reason)), "{result:?}");
    }
}

pub fn file(text: &str) -> Files {
    Files::of(&[text])
}

/// Checks a text whose `@` is replaced by a right and by a wrong value.
#[track_caller]
pub fn check_both(text: &str, valid: &str, invalid: &str, adjust: impl Fn(Files) -> Files) {
    for (value, verdict) in [(valid, Verdict::Valid), (invalid, Verdict::Invalid)] {
        let text = text.replace('@', value);
        assert_eq!(adjust(file(&text)).check(), Ok(verdict), "{text}");
    }
}
