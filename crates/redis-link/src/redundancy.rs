//! Whether Redis survives the loss of a machine with one server and one Sentinel. Pure.

use crate::RedisUrl;
use crate::sentinels::{Report, Sentinels};
use crate::server::Server;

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
    /// That of a master of which each write must reach `needed` replicas.
    pub fn of(url: &RedisUrl, master: &Server, sentinels: &Sentinels, needed: u32) -> Self {
        let hosts: Vec<_> = url.hosts.iter().map(|(host, port)| format!("{host}:{port}")).collect();
        let address = if url.sentinel.is_some() { "unknown" } else { &hosts[0] };
        judge(address, master, hosts.iter().zip(sentinels.reports()).collect(), needed as usize)
    }
}

fn judge(
    address: &str,
    master: &Server,
    sentinels: Vec<(&String, Result<Report, &str>)>,
    needed: usize,
) -> Redundancy {
    let reports = || sentinels.iter().filter_map(|(_, report)| report.as_ref().ok());
    let address = reports().find(|report| report.run == master.run).map_or(address, |report| &report.address);
    let mut members = vec![Member { role: "master", address: address.to_owned(), problem: None }];
    for (address, lag) in &master.replicas {
        let problem = match lag {
            None => Some("it is being filled".to_owned()),
            Some(lag) => (*lag > MAX_LAG_SECONDS).then(|| format!("it has been silent for {lag} s")),
        };
        members.push(Member { role: "replica", address: address.clone(), problem });
    }
    for (address, report) in &sentinels {
        let problem = match report {
            Err(why) => Some(*why),
            Ok(report) if report.is_failing_over => Some("it is replacing the master"),
            Ok(report) if report.run != master.run => Some("it names another master"),
            Ok(report) if report.is_down => Some("it does not reach the master"),
            Ok(report) if (report.replicas as usize) < master.replicas.len() => {
                Some("it has not found all replicas yet")
            }
            Ok(_) => None,
        };
        members.push(Member {
            role: "sentinel",
            address: (*address).clone(),
            problem: problem.map(str::to_owned),
        });
    }
    let good = |role| members.iter().filter(|member| member.role == role && member.problem.is_none()).count();
    let (replicas, voters, votes) =
        (good("replica"), good("sentinel"), reports().map(|report| report.votes).max());
    let obstacle = if sentinels.is_empty() {
        Some("Redis may be lost with acknowledged writes. Run three with Sentinel, and set `sentinel=NAME&replicas=1` in --log".to_owned())
    } else if replicas <= needed {
        Some(format!(
            "Redis has {replicas} replica(s) that follow it, and needs {} to go on without one",
            needed + 1
        ))
    } else if voters <= votes.unwrap_or(1) {
        Some(format!(
            "{voters} of the Sentinels in --log are ready, and it takes {} to fail over without one",
            votes.unwrap_or(1) + 1
        ))
    } else {
        reports().any(|report| report.is_failing_over).then(|| "Redis is in a failover".to_owned())
    };
    Redundancy { members, obstacle }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The obstacle for a master with these replicas, after a change to what three content Sentinels say.
    fn obstacle(replicas: &[&str], change: impl FnOnce(&mut [Result<Report, &str>; 3])) -> Option<String> {
        let lines: Vec<_> = replicas.iter().map(|rest| format!("slave0:ip=h,port=1,{rest}\r\n")).collect();
        let (master, mut report) = (Server::of("run_id:ours\r\n", &lines.concat()), Report::default());
        (report.run, report.replicas, report.votes) = ("ours".to_owned(), 2, 2);
        let (mut reports, address) = ([Ok(report.clone()), Ok(report.clone()), Ok(report)], String::new());
        change(&mut reports);
        judge("log", &master, reports.into_iter().map(|report| (&address, report)).collect(), 1).obstacle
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
