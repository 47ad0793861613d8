//! Runs commands of scripts about power failures.

use anyhow::{Result, bail};
use scrap_schema::command::Command;
use scrap_schema::id::{NodeId, OperationId};
use scrap_schema::node::PowerSupply;
use scrap_schema::unit::Span;

use super::Sim;

impl Sim {
    /// Runs a command if it is about power failures. Returns `false` for all other commands.
    pub(super) fn run_battery_command(&mut self, parts: &[&str]) -> Result<bool> {
        match parts {
            ["ups", node, event, runtime @ ..] => {
                let supply = match *event {
                    "online" => PowerSupply::Mains,
                    "onbatt" => PowerSupply::Battery,
                    "lowbatt" => PowerSupply::LowBattery,
                    other => bail!("`{other}` is not an event of a UPS"),
                };
                let runtime = runtime.first().map(|runtime| runtime.parse()).transpose()?;
                let nodes = match *node {
                    "all" => self.committed.nodes.keys().copied().collect(),
                    node => vec![self.node_id(node)?],
                };
                nodes.into_iter().for_each(|node| self.report_power(node, supply, runtime));
            }
            ["stop-order", grain, order] => {
                let order = order.parse()?;
                self.change_spec(grain, |spec| {
                    spec.program_mut().into_iter().for_each(|it| it.stop.order = order);
                })?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Reports that all nodes have mains power again.
    pub(super) fn restore_mains_power(&mut self) {
        let on_battery = self.committed.nodes.values().filter(|node| node.battery.is_some());
        for node in on_battery.map(|node| node.id).collect::<Vec<_>>() {
            self.report_power(node, PowerSupply::Mains, None);
        }
    }

    fn report_power(&mut self, node: NodeId, supply: PowerSupply, runtime: Option<Span>) {
        let drain = OperationId(self.next_id());
        self.request(Command::ReportPower { node, supply, runtime, drain });
    }
}
