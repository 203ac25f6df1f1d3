//! All scenarios, in the order in which they run.

use super::{
    clock_jump, crash_before_fsync, dead_waiter, failover, kit::Scenario, late_write, leader_loss,
    partition, pause, pooled_advisory_lock, reply_after_pause,
};

pub(crate) static SCENARIOS: [Scenario; 10] = [
    pause::SCENARIO,
    late_write::SCENARIO,
    clock_jump::SCENARIO,
    reply_after_pause::SCENARIO,
    crash_before_fsync::SCENARIO,
    failover::SCENARIO,
    partition::SCENARIO,
    leader_loss::SCENARIO,
    dead_waiter::SCENARIO,
    pooled_advisory_lock::SCENARIO,
];
