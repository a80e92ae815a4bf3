//! Instances registered for API callers. Each stays until its caller stops renewing it.

use std::time::Duration;

use daemon::drain::Drain;
use reception::{Client, Presence, Registration, Service};
use supervise::Boottime;
use tokio::sync::oneshot;

use super::keyed_tasks::{InstanceKey, KeyedTasks, LimitReached, TaskInbox};
use super::metrics::Counters;

/// A call to one instance's task.
#[derive(Debug)]
pub enum Call {
    /// Register the instance, or renew or change its registration.
    Put {
        /// The instance.
        service: Service,
        /// The instance is removed after this time, unless the call is repeated.
        ttl: Duration,
        /// Receives the status.
        reply: oneshot::Sender<RegistrationStatus>,
    },
    /// Renew the registration.
    Heartbeat(oneshot::Sender<Option<RegistrationStatus>>),
    /// Return the instance's current values.
    Get(oneshot::Sender<Option<Service>>),
    /// Remove the instance; returns whether it was registered.
    Delete(oneshot::Sender<bool>),
}

/// Status of a registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistrationStatus {
    /// Whether the store has the instance.
    pub registered: bool,
    /// Why the store does not have it.
    pub error: Option<String>,
    /// Time after which it is removed unless its caller renews it.
    pub ttl: Duration,
    /// Whether this call registered it, or changed it.
    pub new: bool,
}

/// All instances. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Registrations {
    tasks: KeyedTasks<Call>,
    task: RegistrationTask,
}

#[derive(Clone, Debug)]
struct RegistrationTask {
    client: Client,
    timeout: Duration,
    drain: Drain,
    counters: Counters,
}

struct HeldRegistration {
    registration: Registration,
    ttl: Duration,
    ends: Boottime,
}

impl Registrations {
    /// Starts empty; `drain` removes all instances.
    pub fn new(
        tasks: KeyedTasks<Call>,
        client: Client,
        timeout: Duration,
        drain: Drain,
        counters: Counters,
    ) -> Self {
        Self { tasks, task: RegistrationTask { client, timeout, drain, counters } }
    }

    /// Registers an instance for `ttl`. An existing registration is renewed and updated.
    ///
    /// # Errors
    /// [`LimitReached`], if this agent can take no more instances.
    pub async fn put(&self, service: Service, ttl: Duration) -> Result<RegistrationStatus, LimitReached> {
        let key = (service.name.clone(), service.id.clone());
        let call = |reply| Call::Put { service: service.clone(), ttl, reply };
        self.tasks.call(&key, call, |inbox| drop(tokio::spawn(self.task.clone().run(inbox)))).await
    }

    /// Renews an instance; `None` if this agent has not registered it.
    pub async fn heartbeat(&self, key: &InstanceKey) -> Option<RegistrationStatus> {
        self.tasks.call_existing(key, Call::Heartbeat).await.flatten()
    }

    /// The current values of an instance; `None` if this agent has not registered it.
    pub async fn service(&self, key: &InstanceKey) -> Option<Service> {
        self.tasks.call_existing(key, Call::Get).await.flatten()
    }

    /// Removes an instance; returns whether this agent had registered it.
    pub async fn delete(&self, key: &InstanceKey) -> bool {
        self.tasks.call_existing(key, Call::Delete).await.unwrap_or(false)
    }

    /// Number of instances.
    pub fn count(&self) -> usize {
        self.tasks.count()
    }
}

impl RegistrationTask {
    async fn run(self, mut inbox: TaskInbox<Call>) {
        // Shutdown waits until the instance is deregistered.
        let _guard = self.drain.guard();
        let mut held: Option<HeldRegistration> = None;
        loop {
            tokio::select! {
                call = inbox.next() => match call {
                    Call::Put { service, ttl, reply } => {
                        let kept = self.put(&mut held, service, ttl).await;
                        let _ = reply.send(kept);
                    }
                    Call::Heartbeat(reply) => {
                        let _ = reply.send(held.as_mut().map(HeldRegistration::keep_alive));
                    }
                    Call::Get(reply) => {
                        let _ = reply.send(held.as_ref().map(|held| held.registration.service().clone()));
                    }
                    Call::Delete(reply) => {
                        let was_there = held.is_some();
                        self.leave(&mut held).await;
                        // Release the permit before replying.
                        let ends = inbox.try_end();
                        let _ = reply.send(was_there);
                        if ends {
                            return;
                        }
                    }
                },
                () = ended(held.as_ref()) => {
                    if let Some(HeldRegistration { registration, ttl, .. }) = &held {
                        let service = registration.service();
                        tracing::warn!(
                            name = %service.name,
                            id = service.id,
                            ?ttl,
                            "registration was not renewed by its caller; removing it"
                        );
                        self.counters.expired.inc();
                    }
                    self.leave(&mut held).await;
                }
                () = self.drain.draining() => {
                    self.leave(&mut held).await;
                    return;
                }
            }
            if held.is_none() && inbox.try_end() {
                return;
            }
        }
    }

    async fn put(
        &self,
        held: &mut Option<HeldRegistration>,
        service: Service,
        ttl: Duration,
    ) -> RegistrationStatus {
        let new = held.as_ref().is_none_or(|held| *held.registration.service() != service);
        if new {
            tracing::info!(
                name = %service.name,
                id = service.id,
                changes = held.is_some(),
                "registering an instance for an API caller"
            );
        }
        if let Some(held) = held.as_mut().filter(|_| new) {
            let updated = held.registration.update(service.clone()).await;
            updated.expect("all calls to a task have the same name and id");
        }
        let held = held.get_or_insert_with(|| {
            let registration = self.client.register(service);
            HeldRegistration { registration, ttl, ends: Boottime::now() + ttl }
        });
        if new {
            tokio::select! {
                () = held.registration.registered() => {}
                () = tokio::time::sleep(self.timeout) => {}
                () = self.drain.draining() => {}
            }
        }
        held.ttl = ttl;
        RegistrationStatus { new, ..held.keep_alive() }
    }

    /// Deregisters, waiting at most the timeout for an unreachable store. The library keeps retrying after
    /// that.
    async fn leave(&self, held: &mut Option<HeldRegistration>) {
        if let Some(held) = held.take() {
            let _ = tokio::time::timeout(self.timeout, held.registration.leave()).await;
        }
    }
}

impl HeldRegistration {
    fn keep_alive(&mut self) -> RegistrationStatus {
        self.ends = Boottime::now() + self.ttl;
        let presence = self.registration.now();
        let error = match &presence {
            Presence::Away(why) => why.as_ref().map(ToString::to_string),
            Presence::Registered | Presence::Left => None,
        };
        RegistrationStatus { registered: presence == Presence::Registered, error, ttl: self.ttl, new: false }
    }
}

async fn ended(held: Option<&HeldRegistration>) {
    match held {
        Some(held) => held.ends.reached().await,
        None => std::future::pending().await,
    }
}
