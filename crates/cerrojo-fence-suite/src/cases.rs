//! The list of cases. Each asserts what must be admitted and refused, and leaves the values to the judge.

mod crowd;
mod order;
mod state;

use crate::{
    harness::{Capability, Failure},
    site::Site,
};

pub(crate) struct Case {
    pub(crate) name: &'static str,
    pub(crate) needs: Option<Capability>,
    pub(crate) play: fn(&mut Site) -> Result<(), Failure>,
}

macro_rules! case {
    ($module:ident::$name:ident, $needs:expr) => {
        Case { name: stringify!($name), needs: $needs, play: $module::$name }
    };
}

pub(crate) const ALL: &[Case] = &[
    case!(crowd::sixteen_processes_outlast_kills_and_restarts, None),
    case!(order::a_read_by_34_refuses_the_late_write_of_33, None),
    case!(order::a_client_stopped_between_check_and_act_harms_nobody, None),
    case!(order::each_of_eleven_writers_refuses_the_one_before, Some(Capability::Tokens)),
    case!(order::readers_refuse_older_writers_and_not_each_other, Some(Capability::Tokens)),
    case!(order::a_greater_token_of_another_store_is_refused, Some(Capability::Tokens)),
    case!(state::a_lost_state_loses_no_write_and_rises_again, Some(Capability::Tokens)),
    case!(state::a_state_that_is_cut_short_admits_no_stale_token, Some(Capability::StateAsBytes)),
];
