//! Seccomp's user notifications.

pub(in crate::lab) mod listener;
