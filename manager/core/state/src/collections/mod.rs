//! The maps that find objects by id and by name. They know no kind of object.

pub(super) mod id_map;
pub(super) mod name;
pub(super) mod named_table;
