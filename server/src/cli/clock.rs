//! `pontoon clock`: shows the clocks of the nodes beside the cluster's time, and confirms them.

use clap::{Args, Subcommand};
use pontoon_kv::Feature;
use pontoon_kv::cluster::{Call, CallAnswer};
use pontoon_kv::oracle::{ClockChange, ClockStatus};

use super::args::ContactArguments;
use super::contact::{Contact, block_on, print_flushed};
use crate::admin::clocks;
use crate::node::Failure;

/// The commands of `pontoon clock`.
#[derive(Args, Debug)]
pub(crate) struct ClockCommand {
    /// The connection to the cluster.
    #[command(flatten)]
    contact: ContactArguments,
    /// The command.
    #[command(subcommand)]
    what: ClockAction,
}

#[derive(Subcommand, Clone, Copy, Debug)]
enum ClockAction {
    /// Show the cluster's time, and how far each node's clock is from it.
    Status,
    /// State that the clocks of most nodes are right. The cluster takes their time, and removes the history and
    /// the backups that have expired by it.
    Confirm,
}

/// Runs the command and prints its result.
pub(super) fn run(command: &ClockCommand) -> Result<(), Failure> {
    block_on(async {
        let contact = Contact::new(&command.contact)?;
        let overview = contact.fetch_overview().await?;
        let version = contact.cluster_version(&overview).await;
        if version.is_some_and(|version| !version.supports(Feature::Clocks)) {
            let message = "the nodes compare their clocks once all of them run this release";
            return Err(Failure::Message(message.to_owned()));
        }
        let call = match command.what {
            ClockAction::Status => Call::Clock,
            ClockAction::Confirm => Call::ChangeClock(ClockChange::Confirm),
        };
        let status = contact.clock_status(call).await?;
        print_flushed(&clocks::page(&status));
        Ok(())
    })
}

impl Contact {
    /// The status of the clocks that a call returns.
    pub(super) async fn clock_status(&self, call: Call) -> Result<ClockStatus, Failure> {
        let CallAnswer::Clock(report) = self.ask(call).await? else {
            return Err(self.unexpected_response());
        };
        let message = "the node has not learned the cluster's time yet; try again";
        report
            .status
            .ok_or_else(|| Failure::Message(message.to_owned()))
    }
}
