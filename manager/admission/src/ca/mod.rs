//! The parts of the certificate authority that an operator's request reaches. `manager/src/ca`
//! admits the nodes and signs their certificates.

pub mod external;
pub mod new_root;
pub mod renewal_window;
