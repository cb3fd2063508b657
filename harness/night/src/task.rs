//! A piece of a night's work. A record keeps those that are not done, so that a resumed night can finish them.

use ordeal_lab::clocks::Speed;
use serde::{Deserialize, Serialize};

use super::config::is_plain_name;
use super::recipe::{Recipe, Request};
use ordeal_reproduce::names::group_id;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Task<R = Request> {
    pub(super) purpose: Purpose,
    pub(super) recipe: Recipe<R>,
    /// The expected duration.
    pub(super) time_ms: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Purpose {
    Canary,
    /// A run of a profile. A retry has the signatures of the first attempt.
    Explore {
        profile: String,
        /// The speed above 1 that the night chose for it. The recipe does not have it.
        speed: Option<u32>,
        retry_of: Option<Vec<String>>,
    },
    /// A replay of an earlier night's failure.
    Stored {
        signature: String,
        code: u8,
    },
    /// The two steps of triage, which ends at `until_ms`.
    Shrink {
        signature: String,
        example: String,
        until_ms: u64,
    },
    Replay {
        signature: String,
        until_ms: u64,
    },
}

/// The work of a night that has not finished.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Unfinished {
    pub(super) running: Vec<StartedTask>,
    /// The tasks that earlier results have asked for.
    pub(super) follow_ups: Vec<Task<Vec<String>>>,
    /// Whether the night has returned to speed 1 for good.
    pub(super) has_given_up_speed: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct StartedTask {
    /// The name of its directory under `work/`.
    pub(super) id: String,
    pub(super) task: Task<Vec<String>>,
    pub(super) started_ms: u64,
}

impl StartedTask {
    /// Its ids become paths.
    pub(super) fn has_plain_names(&self) -> bool {
        is_plain_name(&self.id)
            && !matches!(&self.task.purpose, Purpose::Shrink { example, .. } if !is_plain_name(example))
    }
}

impl Purpose {
    /// A first attempt in real time.
    pub(super) fn explore(profile: &str) -> Purpose {
        Purpose::Explore { profile: profile.to_owned(), speed: None, retry_of: None }
    }

    pub(super) fn is_triage(&self) -> bool {
        matches!(self, Purpose::Shrink { .. } | Purpose::Replay { .. })
    }

    /// Whether it tests the real system, and counts among the night's runs.
    pub(super) fn is_search(&self) -> bool {
        matches!(self, Purpose::Explore { .. } | Purpose::Stored { .. })
    }

    pub(super) fn label(&self) -> String {
        match self {
            Purpose::Canary => "canary".to_owned(),
            Purpose::Explore { profile, retry_of: None, .. } => profile.clone(),
            Purpose::Explore { profile, .. } => format!("{profile} (retry)"),
            Purpose::Stored { signature, .. } => format!("stored failure {}", group_id(signature)),
            Purpose::Shrink { signature, .. } => format!("shrink {}", group_id(signature)),
            Purpose::Replay { signature, .. } => format!("replay {}", group_id(signature)),
        }
    }
}

impl Task {
    pub(super) fn is_crash_test(&self) -> bool {
        self.recipe.crash_test.is_some()
    }

    pub(super) fn chosen_speed(&self) -> Option<u32> {
        match self.purpose {
            Purpose::Explore { speed, .. } => speed,
            _ => None,
        }
    }

    /// Returns the recipe with the speed that the night chose.
    pub(super) fn recipe_as_run(&self) -> Recipe<Request> {
        let mut recipe = self.recipe.clone();
        if let Some((speed, request)) = self.chosen_speed().zip(recipe.request.run_mut()) {
            request.options.speed = Speed::new(speed);
            recipe.is_speed_chosen = true;
        }
        recipe
    }

    /// Takes a speed that a night chose out of the recipe. A schedule then takes that many times as long.
    pub(super) fn without_chosen_speed(mut self) -> Task {
        if self.recipe.is_speed_chosen {
            self.time_ms *= u64::from(self.recipe.scheduled_speed());
            self.recipe.is_speed_chosen = false;
            if let Some(request) = self.recipe.request.run_mut() {
                request.options.speed = Some(Speed::REAL);
            }
        }
        self
    }

    pub(super) fn stored(&self) -> Task<Vec<String>> {
        Task { purpose: self.purpose.clone(), recipe: self.recipe.stored(), time_ms: self.time_ms }
    }
}

impl Task<Vec<String>> {
    pub(super) fn parse(&self) -> anyhow::Result<Task> {
        Ok(Task { purpose: self.purpose.clone(), recipe: self.recipe.parse()?, time_ms: self.time_ms })
    }
}
