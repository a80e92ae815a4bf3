//! Keeps instances in a watched list while a store that has just returned learns of them again.

use std::collections::HashSet;
use std::time::Duration;

use supervise::Boottime;

use crate::backend::{BackendFuture, Source};
use crate::error::Error;
use crate::instances::Snapshot;
use crate::service::Service;

impl Service {
    /// What tells it from the other instances. The id of another tool is unique only on its Consul node.
    pub fn identity(&self) -> (&str, Option<&str>) {
        (&self.id, self.attributes.get("node").map(String::as_str))
    }
}

/// A test for earlier instances: whether none of `latest` has their identity or their address.
pub fn is_missing_from<'a>(
    latest: impl Iterator<Item = &'a Service> + Clone,
) -> impl Fn(&'a Service) -> bool {
    let address = |instance: &'a Service| (instance.address.as_str(), instance.port);
    let identities: HashSet<_> = latest.clone().map(Service::identity).collect();
    let addresses: HashSet<_> = latest.map(address).collect();

    move |earlier| !identities.contains(&earlier.identity()) && !addresses.contains(&address(earlier))
}

/// A watch that removes no instance for some time after a failure.
pub(crate) struct RecoveringWatch {
    in_store: Box<dyn Source<Snapshot>>,
    patience: Duration,
    has_failed: bool,
    keeps_until: Boottime,
    published: Snapshot,
    /// The store's list, while the published one is longer.
    withheld: Option<Snapshot>,
}

impl RecoveringWatch {
    pub(crate) fn new(in_store: Box<dyn Source<Snapshot>>, patience: Duration) -> Self {
        let published = Snapshot::default();
        Self { in_store, patience, has_failed: false, keeps_until: Boottime::BOOT, published, withheld: None }
    }

    fn publish(&mut self, now: Boottime, latest: Snapshot) -> Snapshot {
        if std::mem::take(&mut self.has_failed) {
            self.keeps_until = now + self.patience;
        }

        let mut kept = Vec::new();
        if now < self.keeps_until {
            let is_missing = is_missing_from(latest.instances.iter().map(|instance| &instance.service));
            kept.extend(
                self.published.instances.iter().filter(|earlier| is_missing(&earlier.service)).cloned(),
            );
        }

        self.withheld = (!kept.is_empty()).then(|| latest.clone());
        let mut instances = latest.instances;
        kept.into_iter().for_each(|instance| instances.insert(instance.into()));
        self.published = instances.into();
        self.published.clone()
    }
}

impl Source<Snapshot> for RecoveringWatch {
    fn next(&mut self) -> BackendFuture<'_, Result<Snapshot, Error>> {
        Box::pin(async move {
            let latest = tokio::select! {
                latest = self.in_store.next() => latest,
                () = self.keeps_until.reached(), if self.withheld.is_some() => {
                    Ok(self.withheld.take().unwrap_or_default())
                }
            };

            if latest.is_err() {
                self.has_failed = true;
                self.withheld = None;
            }
            Ok(self.publish(Boottime::now(), latest?))
        })
    }

    fn confirmed_at(&self) -> Option<Boottime> {
        self.in_store.confirmed_at()
    }

    fn fails_alone(&self) -> bool {
        self.in_store.fails_alone()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::backend::indexed_list;
    use crate::service::Instance;

    /// Lists of ports; `None` is a failure. It is silent after the last.
    struct Script(VecDeque<Option<&'static [u16]>>);

    impl Source<Snapshot> for Script {
        fn next(&mut self) -> BackendFuture<'_, Result<Snapshot, Error>> {
            Box::pin(async move {
                let Some(ports) = self.0.pop_front() else { return std::future::pending().await };
                let instance = |port: &u16| Instance {
                    service: Service::new("web", "h", *port).unwrap(),
                    created: u64::from(*port),
                };
                let ports = ports.ok_or_else(|| Error::Illegal(String::new()))?;
                Ok(indexed_list::snapshot(ports.iter().map(instance).collect()))
            })
        }
    }

    #[tokio::test]
    async fn instances_leave_late_only_after_a_failure() {
        let script = Script([Some(&[1, 2, 3][..]), Some(&[1, 2]), None, Some(&[2, 4])].into());
        let mut watch = RecoveringWatch::new(Box::new(script), Duration::from_millis(100));

        for expected in [Some(vec![1, 2, 3]), Some(vec![1, 2]), None, Some(vec![1, 2, 4]), Some(vec![2, 4])] {
            let ports = |list: Snapshot| list.instances.iter().map(|one| one.service.port).collect();
            assert_eq!(watch.next().await.ok().map(ports), expected);
        }
    }
}
