//! Holds the newest usage report of a session until the managers fetch it.

use std::sync::Arc;
use swarm_protocol::{
    FromManager,
    usage::{NodeReport, UsageReport, UsageRequest, UsageSelection, VolumeList},
};
use swarm_types::NodeId;
use tokio::time::Instant;

/// Bounds one response. The caller receives the remaining lists with its next requests.
const VOLUMES_PER_RESPONSE_MAX: usize = 20_000;

#[derive(Default)]
pub(crate) struct SessionUsage {
    full: ReportSlot,
    selected: ReportSlot,
    volumes: Option<Arc<VolumeList>>,
}

#[derive(Default)]
struct ReportSlot {
    is_requested: bool,
    report: Option<(Instant, Arc<UsageReport>)>,
}

impl SessionUsage {
    pub(crate) fn request(&mut self) -> FromManager {
        self.full.is_requested = true;
        FromManager::ReportUsage {
            volumes_revision: self.volumes.as_ref().map(|list| list.revision),
        }
    }

    /// Drops the last report if the node is no longer selected.
    pub(crate) fn request_selection(
        &mut self,
        selection: Option<UsageSelection>,
    ) -> Option<FromManager> {
        self.selected.is_requested = selection.is_some();
        if selection.is_none() {
            self.selected.report = None;
        }

        selection.map(FromManager::ReportSelectedUsage)
    }

    /// Accepts one report per request.
    pub(crate) fn record(&mut self, mut report: UsageReport, volumes: Option<Arc<VolumeList>>) {
        let slot = if report.is_selection { &mut self.selected } else { &mut self.full };
        if !std::mem::take(&mut slot.is_requested) {
            return;
        }

        report.enforce_limits();
        slot.report = Some((Instant::now(), Arc::new(report)));
        if let Some(mut list) = volumes {
            Arc::make_mut(&mut list).enforce_limits();
            self.volumes = Some(list);
        }
    }
}

pub(crate) fn collect_reports<'a>(
    sessions: impl Iterator<Item = (NodeId, &'a SessionUsage)>,
    request: &UsageRequest,
) -> Vec<NodeReport> {
    let mut volume_count = 0;
    let reports = sessions.filter_map(|(node, session)| {
        let (slot, volumes) = if request.selection.is_some() {
            (&session.selected, None)
        } else {
            (&session.full, session.volumes.clone())
        };
        let (received_at, usage) = slot.report.clone()?;

        let known = request.volume_revisions.get(&node);
        let volumes = volumes.filter(|list| {
            known != Some(&list.revision) && volume_count < VOLUMES_PER_RESPONSE_MAX
        });
        volume_count += volumes.as_ref().map_or(0, |list| list.volumes.len());

        Some(NodeReport { node, age: received_at.elapsed(), usage, volumes })
    });
    reports.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requested_reports_and_unknown_volumes_are_passed_on() {
        let node = NodeId::from_random([1; 16]);
        let list = |revision| Some(Arc::new(VolumeList { revision, ..VolumeList::default() }));
        let collect = |session: &SessionUsage, known| {
            collect_reports(
                [(node, session)].into_iter(),
                &UsageRequest { volume_revisions: [(node, known)].into(), selection: None },
            )
        };
        let mut session = SessionUsage::default();
        session.record(UsageReport::default(), list(1));
        assert_eq!(collect(&session, 0), []);
        assert_eq!(session.request(), FromManager::ReportUsage { volumes_revision: None });
        session.record(UsageReport::default(), list(2));
        session.record(UsageReport::default(), list(3));
        assert_eq!(session.request(), FromManager::ReportUsage { volumes_revision: Some(2) });
        session.record(UsageReport::default(), None);
        assert_eq!(collect(&session, 1)[0].volumes, list(2));
        assert_eq!(collect(&session, 2)[0].volumes, None);
    }
}
