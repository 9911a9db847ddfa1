//! How much of the cluster one stack of a deployer may take.

/// An amount of each resource: the limits of a stack, or its usage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StackQuota {
    /// Services and jobs.
    pub services: u64,
    /// Replicas, and completions of jobs. A global service counts once.
    pub tasks: u64,
    /// Volumes, also those that tasks will create; at least the number of their mounts.
    pub volumes: u64,
    /// Secrets and configs, with their older versions.
    pub files: u64,
    /// MiB of secrets, configs and specs. Each task counts with its spec and its files.
    pub megabytes: u64,
    /// Networks.
    pub networks: u64,
    /// IPv4 addresses in the subnets of the networks. An IPv6 /64 counts as one address.
    pub addresses: u64,
    /// Share of the cluster's address pools in these subnets.
    pub pool_percent: u64,
    /// Share of the active nodes' CPUs that the tasks reserve.
    pub cpu_percent: u64,
    /// Share of the active nodes' memory that the tasks reserve.
    pub memory_percent: u64,
    /// The longest stop of a task: its shutdown delay and its grace period.
    pub stop_seconds: u64,
    /// HTTPS addresses of the services, including redirected names.
    pub routes: u64,
}

/// Without a setting, `apply` uses these values. So they change only with a new level.
impl Default for StackQuota {
    fn default() -> Self {
        Self {
            services: 200,
            tasks: 1000,
            volumes: 500,
            files: 1000,
            megabytes: 256,
            networks: 50,
            addresses: 4 << 16,
            pool_percent: 25,
            cpu_percent: 75,
            memory_percent: 75,
            stop_seconds: 600,
            routes: 500,
        }
    }
}

impl StackQuota {
    /// Each amount with its name in `--stack-quota`.
    pub const fn amounts_mut(&mut self) -> [(&'static str, &mut u64); 12] {
        let Self {
            services,
            tasks,
            volumes,
            files,
            megabytes,
            networks,
            addresses,
            pool_percent,
            cpu_percent,
            memory_percent,
            stop_seconds,
            routes,
        } = self;
        [
            ("services", services),
            ("tasks", tasks),
            ("volumes", volumes),
            ("files", files),
            ("megabytes", megabytes),
            ("networks", networks),
            ("addresses", addresses),
            ("pool-percent", pool_percent),
            ("cpu-percent", cpu_percent),
            ("memory-percent", memory_percent),
            ("stop-seconds", stop_seconds),
            ("routes", routes),
        ]
    }

    /// As [`Self::amounts_mut`].
    #[must_use]
    pub fn amounts(mut self) -> [(&'static str, u64); 12] {
        self.amounts_mut().map(|(name, amount)| (name, *amount))
    }
}

/// In the syntax of `--stack-quota`.
impl std::fmt::Display for StackQuota {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.amounts().map(|(name, amount)| format!("{name}={amount}")).join(","))
    }
}
