//! Records on which node each slot has last used the volume of its image.
//!
//! For example, `shop_db.1` fails over from n1 to n2, and `stack rm` later deletes all its tasks.
//! The record leads the next deployment to n2, and tells n1 that its files are stale.
//!
//! Each service has one record among those of the volumes, so it outlives the service within the
//! same limit. It has no copies, and no mount can have its name.

use crate::volumes::records::VolumeRecords;
use std::collections::BTreeMap;
use swarm_state::Service;
use swarm_types::{access::stack_of, anonymous_volumes::ImageVolumeHome};

/// Keeps a record far below the size limit of a batch. Only its tasks know the home of a higher slot.
const SLOT_MAX: u64 = 1000;

impl VolumeRecords<'_> {
    /// Returns the homes by slot. A former service with this name and this stack may have left them.
    #[must_use]
    pub fn image_homes(&self, service: &Service) -> Option<&BTreeMap<u64, ImageVolumeHome>> {
        Some(&self.get(&record_name(service))?.image_homes)
    }

    /// Returns whether the record changed.
    pub fn record_image_home(
        &mut self,
        service: &Service,
        slot: u64,
        home: ImageVolumeHome,
    ) -> bool {
        let recorded = self.image_homes(service).and_then(|homes| homes.get(&slot));
        if slot > SLOT_MAX || recorded == Some(&home) {
            return false;
        }

        let record = self.edit(&record_name(service));
        stack_of(&service.current.spec.labels).unwrap_or_default().clone_into(&mut record.stack);
        record.image_homes.insert(slot, home);
        true
    }
}

/// The stacks `shop` and `shop_eu` may each have had a service `shop_eu_db`.
fn record_name(service: &Service) -> String {
    let spec = &service.current.spec;
    format!("image:{}:{}", stack_of(&spec.labels).unwrap_or_default(), spec.name)
}
