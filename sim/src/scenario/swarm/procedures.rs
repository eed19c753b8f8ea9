//! Procedures of the operator that take several steps. Each begins and ends with a cluster that serves.

use super::features::DataLoss;
use super::{SITES, ScenarioGenerator, WITHIN, toml_integer};

const SNAPSHOT: (&str, &str) = ("image", "saved");

type Procedure = fn(&mut ScenarioGenerator);

impl ScenarioGenerator {
    pub(super) fn add_set_up(&mut self) {
        if self.features.self_init {
            for _ in 0..self.draw.number_below(3) {
                self.add_wait(400);
                let node = self.draw_node(0);
                self.add_restart(&node, None);
            }
            self.add_advice("all");
            self.add_step("start-load", &[]);
        }
        if self.is_replicated() {
            self.add_step("replicate", &[]);
            self.add_step("expect-in-step", &[WITHIN]);
        }
        if self.node_count() > 3 && self.draw.one_in(3) {
            self.add_step("clean-up-dead", &[]);
        }
        self.add_schedule();
    }

    fn add_schedule(&mut self) {
        if let Some(schedule) = self.features.schedule {
            self.add_step(schedule, &[("within", "5s")]);
        }
    }

    /// Adds one of the procedures that lose no write.
    pub(super) fn add_procedure(&mut self) {
        let (features, nodes) = (&self.features, self.node_count());
        let has_spare_node = !features.has_second_site() && nodes >= 3;
        let may_rehearse = self.snapshot_seal.is_some() && has_spare_node;
        let choices: [(bool, usize, Procedure); 10] = [
            (true, 1, Self::add_rolling_restart),
            (!features.self_init, 1, |swarm| swarm.add_step("generate-root", &[])),
            (true, 4, Self::add_key_change),
            (self.is_replicated(), 4, Self::add_planned_switch),
            (!features.has_second_site() && nodes > 1, 2, Self::add_quorum_recovery),
            (true, 1, Self::add_needless_recovery),
            (features.schedule.is_some(), 1, Self::add_new_schedule),
            // A copy revokes the accounts of its leases, which is why rehearsals exist.
            (may_rehearse && !features.leases, 6, Self::add_copy),
            (may_rehearse, 2, Self::add_rehearsal),
            (!features.self_init, 3, Self::add_recovery_from_snapshot),
        ];
        let possible = choices.into_iter().filter(|(is_possible, ..)| *is_possible);
        let procedures: Vec<Procedure> = possible.flat_map(|(_, weight, procedure)| vec![procedure; weight]).collect();
        let procedure = self.draw.choose(&procedures);
        let has_slow_disk = self.draw.one_in(4);
        if has_slow_disk {
            self.add_step("slow-disk", &[("who", "any"), ("as", "slow"), ("sync", "10ms..50ms")]);
        }
        procedure(self);
        if has_slow_disk {
            self.add_step("heal-disk", &[("who", "slow")]);
        }
        self.add_return_to_service();
    }

    fn add_new_schedule(&mut self) {
        let request = "DELETE sys/storage/raft/snapshot-auto/config/often";
        self.add_step("call", &[("who", "any"), ("request", request)]);
        // A stall may cost the leadership.
        self.set_key("status", [204, 500, 503].map(toml_integer).to_vec().into());
        self.add_wait(6000);
        self.add_schedule();
    }

    /// Restarts one node after the other, and upgrades old ones. The secondary comes first, as the guide says.
    pub(super) fn add_rolling_restart(&mut self) {
        for site in [1 - self.primary, self.primary] {
            for node in self.node_names(site) {
                self.add_step("stop", &[("who", &node)]);
                if self.has_old_nodes {
                    self.add_step("upgrade", &[("who", &node)]);
                }
                self.add_advice(&node);
            }
        }
        if std::mem::take(&mut self.has_old_nodes) {
            self.add_step("expect-risen", &[WITHIN]);
        }
    }

    fn add_key_change(&mut self) {
        // A secondary without a KMS cannot take new recovery shares. `dr` keeps its first kind of seal.
        let has_kms = [self.seal, self.features.seal].map(|seal| seal != "shares");
        let secondary_needs_kms = self.is_replicated() && has_kms[self.primary] && !has_kms[1 - self.primary];
        // A cluster that has initialised itself has no shares.
        let may_rekey = !self.features.self_init && !secondary_needs_kms && self.node_count() >= 3;
        // The generator follows only the seals of `main`, and the free operator knows only shares.
        let may_migrate = self.primary == 0 && self.features.data_loss != Some(DataLoss::FreeOperator);
        if may_rekey && (!may_migrate || self.draw.one_in(2)) {
            self.add_rekey();
        } else if may_migrate {
            self.add_seal_migration();
        }
    }

    pub(super) fn add_rekey(&mut self) {
        let dying = self.draw.choose(&["leader", "any", "absent"]);
        if dying == "absent" {
            self.add_step("crash", &[("who", "any"), ("as", dying)]);
        }
        self.add_step("make-shares", &[]);
        self.add_step("replace-shares", &[("who", dying)]);
    }

    pub(super) fn add_seal_migration(&mut self) {
        let seal = match self.seal {
            "first" if self.features.self_init => "both",
            _ if self.features.self_init => "moving",
            "shares" => "first",
            "first" => self.draw.choose(&["both", "moving", "no-more"]),
            "both" => self.draw.choose(&["moving", "no-more"]),
            _ => "no-more",
        };
        self.add_step("configure", &[("who", "all"), ("seal", seal)]);
        self.add_step("reload", &[("who", "all")]);
        if seal == "no-more" {
            self.add_step("wait", &[("for", "1s..2s")]);
            self.add_step("migrate", &[]);
        } else {
            self.add_wait(1500);
            self.add_step("change-seal", &[("who", "leader"), ("as", "dead")]);
            self.add_step("start", &[("who", "dead")]);
            self.add_step("change-seal", &[]);
        }
        self.add_step("expect-seal", &[("who", "all"), ("seal", seal), WITHIN]);
        self.seal = if seal == "no-more" { "shares" } else { seal };
    }

    pub(super) fn add_planned_switch(&mut self) {
        let site = self.draw.index(SITES.len());
        if self.features.sites[site] >= 3 && self.draw.one_in(2) {
            self.add_step("crash", &[("who", &format!("any@{}", SITES[site]))]);
        }
        self.add_step("demote", &[("site", SITES[self.primary])]);
        self.add_promotion(false);
        self.add_step("follow", &[("site", SITES[1 - self.primary])]);
    }

    fn add_promotion(&mut self, force: bool) {
        self.primary = 1 - self.primary;
        self.add_step("promote", &[("site", SITES[self.primary])]);
        self.set_key("force", force.into());
        self.add_step("progress", &[("who", "any"), WITHIN]);
    }

    /// The other members answer, so the recovery must change nothing.
    pub(super) fn add_needless_recovery(&mut self) {
        let is_elsewhere = self.features.has_second_site() && self.draw.one_in(2);
        let node = self.draw_node(if is_elsewhere { 1 - self.primary } else { self.primary });
        for _ in 0..=self.draw.number_below(2) {
            self.add_step("try-recover", &[("who", &node)]);
            self.add_wait(1000);
        }
    }

    /// The leader has the longest log, so it loses no write when it continues alone. If two nodes are no quorum, the
    /// operator first tries a node with a shorter log.
    pub(super) fn add_quorum_recovery(&mut self) {
        let tries_wrong_node = self.node_count() > 3;
        if tries_wrong_node {
            self.add_step("crash", &[("who", "any"), ("as", "behind")]);
            self.add_step("progress", &[("who", "others:behind"), WITHIN]);
        }
        self.add_step("choose", &[("who", "leader"), ("as", "survivor")]);
        self.add_step("crash", &[("who", "others:survivor")]);
        self.add_step("wait", &[("for", "3s")]);
        if tries_wrong_node {
            self.add_step("try-recover", &[("who", "behind")]);
            self.add_step("expect-refusal", &[("who", "behind"), WITHIN]);
        }
        self.add_step("stop", &[("who", "survivor")]);
        self.add_step("recover", &[("who", "survivor")]);
        self.add_advice("survivor");
        if self.draw.one_in(2) {
            self.add_step("try-recover", &[("who", "other:survivor"), ("as", "second")]);
            self.add_step("expect-refusal", &[("who", "second"), WITHIN]);
        }
        self.add_return_of_removed_nodes();
    }

    /// Starts one node after the other: together, the removed nodes would be a quorum of the old members.
    fn add_return_of_removed_nodes(&mut self) {
        for node in self.node_names(0) {
            self.add_advice(&node);
        }
    }

    /// This comes last, because it stops the load. The first token of a cluster that has initialised itself is no root token.
    pub(super) fn add_restore_and_undo(&mut self) {
        if self.features.self_init || !self.draw.one_in(5) {
            return;
        }
        self.add_step("restore-and-undo", &[]);
        if self.draw.one_in(2) {
            self.set_key("who", self.draw.choose(&["leader", "any"]).into());
        }
        self.add_return_to_service();
    }

    fn add_recovery_from_snapshot(&mut self) {
        self.add_step("delete-by-mistake", &[]);
        self.add_step("begin-recovery", &[]);
        self.add_outage();
        self.add_step("finish-recovery", &[]);
    }

    /// Gives nodes these seals, if the seals have changed since the snapshot. A new cluster needs those of its snapshot.
    fn add_seal_config(&mut self, who: &str, seal: Option<&str>) {
        if let Some(seal) = seal.filter(|_| self.snapshot_seal != Some(self.seal)) {
            self.add_step("configure", &[("who", who), ("seal", seal)]);
        }
    }

    pub(super) fn add_copy(&mut self) {
        self.add_step("crash", &[("who", self.draw.choose(&["leader", "any"])), ("as", "copy")]);
        self.add_seal_config("copy", self.snapshot_seal);
        self.add_step("start-copy", &[SNAPSHOT, ("who", "copy")]);
        // A serving node contacts its join targets every 30 seconds.
        self.add_step("wait", &[("for", "36s")]);
        if self.draw.one_in(2) {
            self.add_step("connect-copy", &[("who", "copy")]);
            self.add_step("expect-one-writer", &[("who", "others:copy")]);
        }
        if self.draw.one_in(2) {
            self.add_step("crash", &[("who", "others:copy")]);
        }
        self.add_advice("others:copy");
        self.add_step("progress", &[("who", "others:copy"), WITHIN]);
        self.add_step("discard-copy", &[("who", "copy")]);
        self.add_seal_config("copy", Some(self.seal));
    }

    pub(super) fn add_rehearsal(&mut self) {
        self.add_step("crash", &[("who", "any"), ("as", "copy")]);
        self.add_step("wipe", &[("who", "copy")]);
        self.add_seal_config("copy", self.snapshot_seal);
        self.add_step("rehearse", &[SNAPSHOT, ("who", "copy")]);
        self.add_step("discard-copy", &[("who", "copy")]);
        self.add_seal_config("copy", Some(self.seal));
    }

    pub(super) fn add_snapshot(&mut self) {
        self.add_scheduled_snapshots(0);
        self.add_step("save-snapshot", &[("who", "any"), ("as", SNAPSHOT.1)]);
        self.snapshot_seal = Some(self.seal);
        if self.draw.one_in(4) {
            self.add_key_change();
            self.add_return_to_service();
        }
    }

    pub(super) fn add_data_loss(&mut self, loss: DataLoss) {
        match loss {
            DataLoss::Restore => {
                if !self.commands.is_empty() {
                    self.add_outage_with(|swarm| {
                        let node = swarm.draw_node(swarm.primary);
                        swarm.add_step("try-restore", &[SNAPSHOT, ("who", node.as_str())]);
                    });
                }
                self.add_step("restore-snapshot", &[SNAPSHOT]);
                if self.node_count() > 2 && self.draw.one_in(2) {
                    self.set_key("who", self.draw.choose(&["leader", "follower"]).into());
                }
            }
            DataLoss::Rebuild => {
                self.add_seal_config("all", self.snapshot_seal);
                self.seal = self.snapshot_seal.unwrap_or(self.seal);
                let who = self.draw.choose(&["leader", "any", "all"]);
                self.add_step("rebuild", &[SNAPSHOT, ("who", who)]);
                // Clients cannot avoid the only node while it has an empty cluster.
                if self.seal == "shares" && self.node_count() > 1 && who != "all" && self.draw.one_in(3) {
                    self.set_key("force", true.into());
                }
                // The schedule retains three snapshots.
                self.add_scheduled_snapshots(3);
            }
            DataLoss::Recovery => {
                self.add_step("leave-behind", &[("who", "any"), ("as", "behind")]);
                self.add_wait(6000);
                self.add_step("recover-behind", &[("who", "behind")]);
                self.add_return_of_removed_nodes();
            }
            DataLoss::Failover => {
                let old = SITES[self.primary];
                if self.draw.one_in(2) {
                    self.add_disaster(Self::add_failover);
                } else {
                    self.add_failover();
                    self.add_step("heal-links", &[]);
                }
                self.add_advice(&format!("all@{old}"));
                self.add_step("expect-secondary", &[("site", old), WITHIN]);
                self.add_step("follow", &[("site", old)]);
            }
            DataLoss::FreeOperator => return self.add_step("operate-freely", &[("times", "2")]),
        }
        self.add_return_to_service();
    }

    fn add_failover(&mut self) {
        self.add_step("cut-sites", &[]);
        self.add_wait(2000);
        if self.draw.one_in(2) {
            self.add_step("crash", &[("who", "all")]);
        }
        self.add_promotion(self.draw.one_in(2));
    }

    /// Waits for a first snapshot of the schedule, if there is a schedule, and for `count` further ones.
    pub(super) fn add_scheduled_snapshots(&mut self, count: u64) {
        if self.features.schedule.is_some() {
            self.add_step("expect-snapshots", &[WITHIN]);
            self.set_key("count", toml_integer(count));
        }
    }
}
