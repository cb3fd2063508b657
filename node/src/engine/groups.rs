//! A node's groups in a sorted vector. They are few, never removed, and iterated several times per turn.

use std::ops::{Index, IndexMut};

use ordeal_client::wire::GroupId;

use super::group::Group;

/// Groups by ascending id. Indexing with an unknown id panics.
#[derive(Debug, Default)]
pub(super) struct Groups {
    /// The ids of `members`, kept separately for a cache-friendly search.
    ids: Vec<GroupId>,
    members: Vec<Group>,
}

impl Groups {
    /// Adds a new group.
    pub(super) fn insert(&mut self, group: Group) {
        let position = self.ids.binary_search(&group.id).expect_err("a group is created only once");
        self.ids.insert(position, group.id);
        self.members.insert(position, group);
    }

    #[inline]
    pub(super) fn get(&self, id: GroupId) -> Option<&Group> {
        self.members.get(self.ids.iter().position(|&other| other == id)?)
    }

    pub(super) fn get_mut(&mut self, id: GroupId) -> Option<&mut Group> {
        self.members.get_mut(self.ids.iter().position(|&other| other == id)?)
    }

    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Group> {
        self.members.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Group> {
        self.members.iter_mut()
    }

    /// The group at a position below [`Groups::len`], for loops that cannot hold an iterator.
    pub(super) fn at(&mut self, position: usize) -> &mut Group {
        &mut self.members[position]
    }
}

impl Index<GroupId> for Groups {
    type Output = Group;

    fn index(&self, id: GroupId) -> &Group {
        self.get(id).expect("groups stay")
    }
}

impl IndexMut<GroupId> for Groups {
    fn index_mut(&mut self, id: GroupId) -> &mut Group {
        self.get_mut(id).expect("groups stay")
    }
}
