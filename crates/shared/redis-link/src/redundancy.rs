//! Whether Redis survives the loss of a machine with one server and one Sentinel.

use redis::RedisError;
use redis::aio::MultiplexedConnection;

use crate::RedisUrl;
use crate::sentinels::{Report, Sentinels};
use crate::server::Server;
use crate::survey::{RequiredSetting, SentinelView, Survey};

/// A replica confirms once a second, but counts as online for a minute after it has fallen silent.
const MAX_LAG_SECONDS: u64 = 2;

/// A server or a Sentinel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// `master`, `replica` or `sentinel`.
    pub role: &'static str,
    /// `HOST:PORT`.
    pub address: String,
    /// Why it cannot be counted on.
    pub problem: Option<String>,
}

/// All members, and what they amount to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Redundancy {
    /// The master first.
    pub members: Vec<Member>,
    /// Why no machine can be lost now.
    pub obstacle: Option<String>,
}

impl Redundancy {
    /// Examines the master at the other end of `connection`, its replicas and the Sentinels. Each write must reach
    /// `needed` replicas, and only a server with the `required` settings can be used as the master.
    ///
    /// # Errors
    /// If the master does not respond.
    pub async fn query(
        url: &RedisUrl,
        connection: &mut MultiplexedConnection,
        sentinels: &Sentinels,
        needed: u32,
        required: &[RequiredSetting],
    ) -> Result<Self, RedisError> {
        let master = Server::query(connection).await?;
        let survey = Survey::take(url, &master, connection, required).await;

        let hosts: Vec<_> = url.hosts.iter().map(|(host, port)| format!("{host}:{port}")).collect();
        let address = if url.sentinel.is_some() { "unknown" } else { &hosts[0] };
        let reports = hosts.iter().zip(sentinels.reports()).collect();
        Ok(Deployment { master: &master, reports, survey }.assess(address, needed as usize))
    }
}

/// All that is known of the servers. Assessing it is pure.
struct Deployment<'a> {
    master: &'a Server,
    /// What each Sentinel says of the master.
    reports: Vec<(&'a String, Result<Report, &'a str>)>,
    survey: Survey,
}

impl Deployment<'_> {
    fn assess(&self, fallback_address: &str, needed: usize) -> Redundancy {
        let named = self.valid_reports().find(|report| report.run == self.master.run);
        let address = named.map_or(fallback_address, |report| &report.address);
        let problem = self.survey.master_problem.clone();
        let mut members = vec![Member { role: "master", address: address.to_owned(), problem }];

        for (address, lag) in &self.master.replicas {
            let problem = self.replica_problem(address, *lag);
            members.push(Member { role: "replica", address: address.clone(), problem });
        }
        for (address, report) in &self.reports {
            let problem = match report {
                Ok(report) => self.sentinel_problem(address, report),
                Err(why) => Some((*why).to_owned()),
            };
            members.push(Member { role: "sentinel", address: (*address).clone(), problem });
        }

        Redundancy { obstacle: self.obstacle(&members, needed), members }
    }

    fn valid_reports(&self) -> impl Iterator<Item = &Report> {
        self.reports.iter().filter_map(|(_, report)| report.as_ref().ok())
    }

    fn replica_problem(&self, address: &str, lag: Option<u64>) -> Option<String> {
        match lag {
            None => Some("it is still copying the master's data".to_owned()),
            Some(lag) if lag > MAX_LAG_SECONDS => Some(format!("it has been silent for {lag} s")),
            Some(_) => self.promotion_problem(address),
        }
    }

    /// Why a failover to this replica would not work.
    fn promotion_problem(&self, address: &str) -> Option<String> {
        match self.survey.replicas.get(address)? {
            Ok(view) => view.misconfiguration.clone(),
            Err(why) => Some(format!("this proxy cannot check it: {why}")),
        }
    }

    fn sentinel_problem(&self, address: &str, report: &Report) -> Option<String> {
        let problem = match report {
            _ if report.is_failing_over => "it is replacing the master",
            _ if report.run != self.master.run => "it names another master",
            _ if report.is_down => "it does not reach the master",
            _ if (report.replicas as usize) < self.master.replicas.len() => {
                "it has not found all replicas yet"
            }
            _ => return self.election_problem(address, report),
        };
        Some(problem.to_owned())
    }

    /// Why this Sentinel could not lead a failover after the loss of another one.
    fn election_problem(&self, address: &str, report: &Report) -> Option<String> {
        let SentinelView { other_sentinels, replicas } = match self.survey.sentinels.get(address)? {
            Ok(view) => view,
            Err(why) => return Some(format!("SENTINEL SENTINELS or SENTINEL REPLICAS failed: {why}")),
        };

        // Its own vote makes up for that of the lost one.
        if *other_sentinels < report.votes {
            return Some(format!(
                "it reaches {other_sentinels} other Sentinel(s), and needs {}: check that all are up, that each has its own `sentinel myid`, and their passwords",
                report.votes
            ));
        }

        let following = self.master.replicas.len();
        (*replicas < following).then(|| format!("it reaches {replicas} of {following} replicas"))
    }

    /// Whichever server is the master afterwards, it must have enough replicas to accept writes.
    fn replicas_per_write(&self, needed: usize) -> usize {
        let of_replicas = self.survey.replicas.values().flatten().map(|view| view.min_replicas);
        of_replicas.fold(needed.max(self.survey.min_replicas), usize::max)
    }

    /// Sentinel may promote any replica that follows the master, so good ones do not make up for an unusable one.
    fn unusable_replica(&self) -> Option<&str> {
        let is_unusable = |(address, lag): &&(String, Option<u64>)| {
            lag.is_some_and(|lag| lag <= MAX_LAG_SECONDS) && self.promotion_problem(address).is_some()
        };
        self.master.replicas.iter().find(is_unusable).map(|(address, _)| address.as_str())
    }

    fn obstacle(&self, members: &[Member], needed: usize) -> Option<String> {
        if self.reports.is_empty() {
            return Some(
                "losing Redis may lose acknowledged writes. Run three Redis servers with Sentinel, and set \
                 `sentinel=NAME&replicas=1` in --log"
                    .to_owned(),
            );
        }
        if self.survey.master_problem.is_some() {
            return Some("the master of Redis has a wrong setting".to_owned());
        }
        if let Some(address) = self.unusable_replica() {
            return Some(format!("the replica {address} of Redis is not fit to replace the master"));
        }

        let count_good =
            |role| members.iter().filter(|member| member.role == role && member.problem.is_none()).count();
        let replicas = count_good("replica");
        let needed = self.replicas_per_write(needed);
        if replicas <= needed {
            return Some(format!(
                "Redis has {replicas} replica(s) that follow it, and needs {} to go on after losing one",
                needed + 1
            ));
        }

        let voters = count_good("sentinel");
        let votes = self.valid_reports().map(|report| report.votes).max().unwrap_or(1);
        if voters <= votes {
            return Some(format!(
                "{voters} of the Sentinels in --log are ready, but {} are needed to fail over after losing \
                 one",
                votes + 1
            ));
        }

        self.valid_reports().any(|report| report.is_failing_over).then(|| "Redis is in a failover".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::survey::ReplicaView;

    /// The obstacle for a master with these replicas, after a change to what three content Sentinels say.
    fn obstacle(replicas: &[&str], change: impl FnOnce(&mut [Result<Report, &str>; 3])) -> Option<String> {
        obstacle_with(Survey::default(), replicas, change)
    }

    /// The replicas are `h:0`, `h:1` and so on, and the Sentinels `s:0` to `s:2`.
    fn obstacle_with(
        survey: Survey,
        replicas: &[&str],
        change: impl FnOnce(&mut [Result<Report, &str>; 3]),
    ) -> Option<String> {
        let line = |(port, rest)| format!("slave0:ip=h,port={port},{rest}\r\n");
        let lines: Vec<_> = replicas.iter().enumerate().map(line).collect();
        let master = Server::of("run_id:ours\r\n", &lines.concat());

        let mut report = Report::default();
        report.run = "ours".to_owned();
        report.replicas = 2;
        report.votes = 2;
        let mut reports = [Ok(report.clone()), Ok(report.clone()), Ok(report)];
        change(&mut reports);

        let addresses = ["s:0", "s:1", "s:2"].map(str::to_owned);
        let reports = addresses.iter().zip(reports).collect();
        Deployment { master: &master, reports, survey }.assess("log", 1).obstacle
    }

    #[test]
    fn each_sentinel_must_reach_the_others_and_the_replicas() {
        let with_view = |view| {
            let survey = Survey { sentinels: [("s:1".to_owned(), view)].into(), ..Survey::default() };
            obstacle_with(survey, &[GOOD, GOOD], |_| ())
        };
        assert_eq!(with_view(Ok(SentinelView { other_sentinels: 2, replicas: 2 })), None);
        assert!(with_view(Ok(SentinelView { other_sentinels: 1, replicas: 2 })).is_some());
        assert!(with_view(Ok(SentinelView { other_sentinels: 2, replicas: 1 })).is_some());
        assert!(with_view(Err("NOPERM".to_owned())).is_some());
    }

    #[test]
    fn spare_replica_does_not_make_up_for_one_that_cannot_be_the_master() {
        let with_view = |view| {
            let survey = Survey { replicas: [("h:2".to_owned(), view)].into(), ..Survey::default() };
            obstacle_with(survey, &[GOOD; 3], |all| {
                all.iter_mut().flatten().for_each(|report| report.replicas = 3)
            })
        };
        assert_eq!(with_view(Ok(ReplicaView::default())), None);

        let misconfigured = ReplicaView { misconfiguration: Some("appendonly".to_owned()), min_replicas: 0 };
        assert!(with_view(Ok(misconfigured)).unwrap().contains("h:2"));
        assert!(with_view(Err("refused".to_owned())).unwrap().contains("h:2"));
        assert!(
            with_view(Ok(ReplicaView { misconfiguration: None, min_replicas: 3 }))
                .unwrap()
                .contains("needs 4")
        );
    }

    const GOOD: &str = "state=online,offset=9,lag=1";

    #[test]
    fn it_takes_two_replicas_that_follow() {
        assert_eq!(obstacle(&[GOOD, GOOD], |_| ()), None);
        for other in [&[][..], &["state=online,offset=9,lag=7"], &["state=send_bulk,offset=0,lag=0"]] {
            assert!(
                obstacle(&[&[GOOD], other].concat(), |_| ()).unwrap().contains("1 replica(s)"),
                "{other:?}"
            );
        }
    }

    #[test]
    fn it_takes_a_sentinel_more_than_a_failover_does() {
        let changes: [fn(&mut Result<Report, &str>); 5] = [
            |one| *one = Err("silent"),
            |one| one.as_mut().unwrap().run = "other".to_owned(),
            |one| one.as_mut().unwrap().is_down = true,
            |one| one.as_mut().unwrap().replicas = 1,
            |one| one.as_mut().unwrap().votes = 3,
        ];
        for change in changes {
            assert!(obstacle(&[GOOD, GOOD], |all| change(&mut all[1])).unwrap().contains("Sentinels"));
        }
    }
}
