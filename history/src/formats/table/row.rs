//! One row of a table, with its cells sorted by their meaning.

use crate::formats::Form;
use crate::formats::columns::Role;
use crate::formats::error::Place;
use crate::formats::time::Stamp;

/// A row. `None` stands for a field that it lacks, which is not the same as null.
pub(super) struct Row {
    pub(super) place: Place,
    pub(super) called: Stamp,
    pub(super) returned: Stamp,
    pub(super) client: Form,
    pub(super) op: Form,
    pub(super) key: Form,
    pub(super) value: Option<Form>,
    pub(super) result: Option<Form>,
    pub(super) expected: Option<Form>,
    pub(super) new: Option<Form>,
    pub(super) status: Form,
    pub(super) error: Form,
    pub(super) ok: Form,
    pub(super) timeout: Form,
    pub(super) found: Form,
    /// The cells without a known meaning.
    pub(super) extras: Vec<(String, Form)>,
}

impl Default for Row {
    fn default() -> Row {
        Row {
            place: Place::START,
            called: Stamp::Missing,
            returned: Stamp::Missing,
            client: Form::Nil,
            op: Form::Nil,
            key: Form::Nil,
            value: None,
            result: None,
            expected: None,
            new: None,
            status: Form::Nil,
            error: Form::Nil,
            ok: Form::Nil,
            timeout: Form::Nil,
            found: Form::Nil,
            extras: Vec::new(),
        }
    }
}

impl Row {
    /// Stores the cell of the column `name`.
    #[inline]
    pub(super) fn set(&mut self, role: Option<Role>, name: &str, form: Form) -> Result<(), String> {
        let stamp = |form: &Form| Stamp::of_form(form).map_err(|detail| format!("`{name}` {detail}"));
        match role {
            Some(Role::Call) => self.called = stamp(&form)?,
            Some(Role::Return) => self.returned = stamp(&form)?,
            Some(Role::Client) => self.client = form,
            Some(Role::Op) => self.op = form,
            Some(Role::Key) => self.key = form,
            Some(Role::Value) => self.value = Some(form),
            Some(Role::Result) => self.result = Some(form),
            Some(Role::Expected) => self.expected = Some(form),
            Some(Role::New) => self.new = Some(form),
            Some(Role::Status) => self.status = form,
            Some(Role::Error) => self.error = form,
            Some(Role::Ok) => self.ok = form,
            Some(Role::Timeout) => self.timeout = form,
            Some(Role::Found) => self.found = form,
            Some(Role::Time | Role::Type) | None if form.is_nil() || name.is_empty() => {}
            Some(Role::Time | Role::Type) | None => self.extras.push((name.to_owned(), form)),
        }
        Ok(())
    }

    /// Returns a cell without a known meaning, whatever the case of its name.
    pub(super) fn extra(&self, name: &str) -> &Form {
        let found = self.extras.iter().find(|(extra, _)| extra.eq_ignore_ascii_case(name));
        found.map_or(&Form::Nil, |(_, form)| form)
    }
}
