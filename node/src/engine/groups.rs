//! The groups of a node, side by side: they are few, none ever goes, and each turn walks through them several times.

use std::ops::{Index, IndexMut};

use ordeal_client::wire::GroupId;

use super::group::Group;

/// Groups by ascending id, each once. Indexing is for those that are known to be there.
#[derive(Debug, Default)]
pub(super) struct Groups {
    /// Of `members`, place for place: a search touches none of those.
    ids: Vec<GroupId>,
    members: Vec<Group>,
}

impl Groups {
    /// Adds one that is not there.
    pub(super) fn insert(&mut self, group: Group) {
        let place = self.ids.binary_search(&group.id).expect_err("a group is made once");
        self.ids.insert(place, group.id);
        self.members.insert(place, group);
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

    /// The one at a place below [`Groups::len`], for who needs all of the node between one and the next.
    pub(super) fn at(&mut self, place: usize) -> &mut Group {
        &mut self.members[place]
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
