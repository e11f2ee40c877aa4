//! How often a container reached its resource limits.

/// Counters of reached limits since the start of a container. They only count events that its main process survived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LimitHits {
    /// Processes that were OOM killed.
    pub memory: u64,
    /// Processes that could not be started because of the limit of processes.
    pub pids: u64,
    /// Minutes in which the container was throttled noticeably.
    pub cpu: u64,
}

impl LimitHits {
    /// Returns the larger value of each counter.
    pub fn max(self, other: LimitHits) -> LimitHits {
        LimitHits {
            memory: self.memory.max(other.memory),
            pids: self.pids.max(other.pids),
            cpu: self.cpu.max(other.cpu),
        }
    }

    /// Returns a description of each limit that was reached.
    pub fn descriptions(&self) -> Vec<String> {
        let plural = |count: u64, one: &str, many: &str| match count {
            1 => format!("1 {one}"),
            _ => format!("{count} {many}"),
        };
        let mut descriptions = Vec::new();
        if self.memory > 0 {
            let killed = plural(self.memory, "process was", "processes were");
            descriptions.push(format!(
                "{killed} OOM killed: resources.memory is too small, or the node is out of memory"
            ));
        }
        if self.pids > 0 {
            let refused = plural(self.pids, "process", "processes");
            descriptions.push(format!("{refused} could not be started: resources.pids is too small"));
        }
        if self.cpu > 0 {
            let minutes = plural(self.cpu, "minute", "minutes");
            descriptions.push(format!("throttled for {minutes}: resources.cpu is too small"));
        }
        descriptions
    }

    /// Returns the counters that deserve an event since `before`: those that became positive or gained a digit. A
    /// container that constantly reaches a limit thus causes few events.
    pub fn to_report_since(&self, before: &LimitHits) -> LimitHits {
        let reported = |now: u64, before: u64| {
            let has_more_digits = now.checked_ilog10() > before.checked_ilog10();
            if has_more_digits { now } else { 0 }
        };
        LimitHits {
            memory: reported(self.memory, before.memory),
            pids: reported(self.pids, before.pids),
            cpu: reported(self.cpu, before.cpu),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_the_first_hit_and_every_tenfold() {
        let pids = |pids| LimitHits { pids, ..LimitHits::default() };
        let reported: Vec<u64> =
            (1..=200).filter(|now| pids(*now).to_report_since(&pids(now - 1)) != pids(0)).collect();
        assert_eq!(reported, [1, 10, 100]);
        assert_eq!(pids(0).to_report_since(&pids(7)), pids(0), "a new container counts from the beginning");
        assert!(pids(0).descriptions().is_empty());
        assert_eq!(pids(1).descriptions(), ["1 process could not be started: resources.pids is too small"]);
    }
}
