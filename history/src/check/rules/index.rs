//! The two look-up structures that the rules share: values by number, and the largest value known at a time.

use std::borrow::Cow;
use std::ops::{Index, IndexMut};

use rustc_hash::FxHashMap;

use super::{Witness, brief, briefs};
use crate::formats::Form;

/// The number of a value in a [`Table`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id(u32);

impl Id {
    pub(super) fn index(self) -> usize {
        self.0 as usize
    }
}

/// Numbers values in the order of their first occurrence, and holds a `T` for each.
#[derive(Default)]
pub(super) struct Table<T> {
    /// Most values are integers, which are cheaper to hash and to store than forms.
    integers: FxHashMap<i64, Id>,
    others: FxHashMap<Form, Id>,
    values: Vec<Form>,
    rows: Vec<T>,
}

impl<T: Default> Table<T> {
    /// Returns the number of a value, which is added if it is new.
    pub(super) fn id(&mut self, value: &Form) -> Id {
        let next = Id(u32::try_from(self.rows.len()).expect("memory runs out before the ids do"));
        let id = match value {
            Form::Int(number) => *self.integers.entry(*number).or_insert(next),
            _ => {
                let value = canonical(value);
                let known = self.others.get(&*value).copied();
                known.unwrap_or_else(|| *self.others.entry(value.into_owned()).or_insert(next))
            }
        };
        if id == next {
            self.values.push(value.clone());
            self.rows.push(T::default());
        }
        id
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns a value as a sentence shows it.
    pub(super) fn name(&self, id: Id) -> String {
        brief(&self.values[id.index()])
    }

    /// Returns two values as a sentence shows them side by side.
    pub(super) fn names(&self, ids: [Id; 2]) -> [String; 2] {
        briefs(ids.map(|id| &self.values[id.index()]))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Id, &T)> {
        (0..).map(Id).zip(&self.rows)
    }

    pub(super) fn into_rows(self) -> Vec<T> {
        self.rows
    }
}

impl<T> Index<Id> for Table<T> {
    type Output = T;

    fn index(&self, id: Id) -> &T {
        &self.rows[id.index()]
    }
}

impl<T> IndexMut<Id> for Table<T> {
    fn index_mut(&mut self, id: Id) -> &mut T {
        &mut self.rows[id.index()]
    }
}

/// The running maximum of what successful operations returned.
pub(super) struct Horizon<T>(Vec<(T, Witness)>);

impl<T> Default for Horizon<T> {
    fn default() -> Self {
        Horizon(Vec::new())
    }
}

impl<T: Copy + Ord> Horizon<T> {
    /// Takes the value of an operation. Calls must come in the order of completion.
    pub(super) fn raise(&mut self, value: T, at: &Witness) {
        if self.0.last().is_none_or(|(largest, _)| *largest < value) {
            self.0.push((value, at.clone()));
        }
    }

    /// Returns the largest value among the operations that completed before `at` began.
    pub(super) fn before(&self, at: &Witness) -> Option<(T, &Witness)> {
        let count = self.0.partition_point(|(_, earlier)| earlier.precedes(at));
        self.0[..count].last().map(|(value, earlier)| (*value, earlier))
    }
}

/// Returns a form that is equal for collections that differ only in the order of a set or a map.
fn canonical(value: &Form) -> Cow<'_, Form> {
    match value {
        Form::Vector(_) | Form::Map(_) | Form::Set(_) | Form::Tagged(..) => {
            Cow::Owned(Form::Symbol(value.to_value()))
        }
        _ => Cow::Borrowed(value),
    }
}
