package health

import "time"

// This file is the table. docs/problems.md is generated from it.

// settle lets an edge's exports, imports and copies resume after a link has come up.
const settle = time.Minute

// The store.
var (
	StoreGone = define(Kind{
		Code: "store_gone", Severity: Severe, Traits: Readiness,
		Title: "The store directory is gone", Remedy: "Put the directory back before the next restart, or stop the publishers and restore a backup.",
	})
	DiskStalled = define(Kind{
		Code: "disk_stalled", Severity: Severe, Traits: Readiness,
		Title: "The disk does not answer", Remedy: "Check the disk. No message is acknowledged until the disk answers.",
	})
	DiskFull = define(Kind{
		Code: "disk_full", Severity: Severe, Traits: Readiness | Link | Trial,
		Title: "New messages are refused, because the disk is full", Remedy: "Free some space, or purge streams.",
	})
	DiskLow = define(Kind{
		Code: "disk_low", Severity: Warning,
		Title: "The disk is nearly full", Remedy: "Free some space before messages are refused.",
	})
	StoreInMemory = define(Kind{
		Code: "store_in_memory", Severity: Note,
		Title: "The store is in memory, so a reboot loses its messages", Remedy: "Unless this is a test, put `store_dir` on a disk.",
	})
	StoreLimit = define(Kind{
		Code: "store_limit", Severity: Severe, Traits: Link | Trial,
		Title: "New messages are refused, because the streams have reached the storage limit", Remedy: "Raise `max_file` or `max_mem`, whichever `{status}` names, or delete or purge streams.",
	})
	StoreLow = define(Kind{
		Code: "store_low", Severity: Warning,
		Title: "A hub's streams have nearly reached a storage limit", Remedy: "Raise the limit that `{status}` names, or limit the streams.",
	})
	AccountFull = define(Kind{
		Code: "account_full", Severity: Severe,
		Title: "The streams of an account have reached the account's storage limit", Remedy: "Raise the account's limit, or delete or purge its streams.",
	})
	RestoreUnfinished = define(Kind{
		Code: "restore_unfinished", Severity: Warning,
		Title: "A restore or import into the store directory did not finish", Remedy: "If streams are missing, repeat the restore or import. Remove the leftover files that `{status}` names.",
	})
)

// Streams, mirrors and sources.
var (
	StreamOffline = define(Kind{
		Code: "stream_offline", Severity: Severe, Traits: Readiness | Trial,
		Title: "A stream is out of service", Remedy: "Wait for its repair, or follow the advice of `{status}`.",
	})
	StreamResting = define(Kind{
		Code: "stream_resting", Severity: Warning, Traits: Trial,
		Title: "A stream is unavailable, because JetStream is off for its account", Remedy: "Enable JetStream for the account again.",
	})
	StreamDamaged = define(Kind{
		Code: "stream_damaged", Severity: Warning, Lasts: Day, Traits: Loss,
		Title: "A stream has lost messages, because its files are damaged", Remedy: "Check the disk, and publish the messages again if you have them.",
	})
	StreamUnread = define(Kind{
		Code: "stream_unread", Severity: Warning,
		Title: "A stream keeps messages for a mirror or source that no longer fetches them", Remedy: "If the mirror or source is gone, create it again, or delete the consumer that it has left on this stream.",
	})
	SubjectUnstored = define(Kind{
		Code: "subject_unstored", Severity: Note,
		Title: "A publisher keeps trying to store messages on a subject that no stream has", Remedy: "Export the subject that `{status}` names, or correct the publisher.",
	})
	CopyFailing = define(Kind{
		Code: "copy_failing", Severity: Warning, After: settle, Traits: Trial,
		Title: "A mirror or source has stopped copying", Remedy: "Fix the cause that `nats stream info` shows.",
	})
	CopyMissed = define(Kind{
		Code: "copy_missed", Severity: Warning, Lasts: Day, Traits: Loss,
		Title: "A mirror or source has missed messages", Remedy: "If you need every message, raise the limits of the stream that the mirror or source copies from.",
	})
	CopyRepeats = define(Kind{
		Code: "copy_repeats", Severity: Warning, Lasts: Day,
		Title: "A source may have copied messages twice", Remedy: "The stream that the source copies from was restored or recreated. Look for duplicates among the messages copied since then.",
	})
	CopyLost = define(Kind{
		Code: "copy_lost", Severity: Warning, Lasts: Day, Traits: Loss,
		Title: "A restored mirror or source has lost messages", Remedy: "Publish the lost messages again, because the stream that they were copied from has removed them.",
	})
	ConsumerStopped = define(Kind{
		Code: "consumer_stopped", Severity: Warning,
		Title: "A consumer or message schedule has stopped, because the right under which it was created over the link was withdrawn", Remedy: "Delete the consumer or schedule, or grant the right again.",
	})
)

// Configuration, certificates and clients.
var (
	ReloadRefused = define(Kind{
		Code: "reload_refused", Severity: Warning,
		Title: "The configuration has an error, so its reload failed", Remedy: "Correct the file and reload it, or the next start may fail.",
	})
	ConfigMistake = define(Kind{
		Code: "config_mistake", Severity: Warning,
		Title: "A setting is probably a mistake", Remedy: "Correct the setting that `{status}` names, and reload.",
	})
	CertificateExpired = define(Kind{
		Code: "certificate_expired", Severity: Warning,
		Title: "A certificate has expired, or is not valid yet", Remedy: "Renew it, or correct the machine's clock.",
	})
	CertificateExpiring = define(Kind{
		Code: "certificate_expiring", Severity: Warning, Traits: Minor,
		Title: "A certificate expires within 14 days", Remedy: "Renew it.",
	})
	CertificateFiles = define(Kind{
		Code: "certificate_files", Severity: Warning,
		Title: "The files of a certificate are unusable", Remedy: "Correct the files, or the program's next start will fail.",
	})
	CredentialsExpired = define(Kind{
		Code: "credentials_expired", Severity: Warning,
		Title: "The link's credentials have expired", Remedy: "Put new credentials into the edge's credentials file, or correct the machine's clock.",
	})
	CredentialsExpiring = define(Kind{
		Code: "credentials_expiring", Severity: Warning, Traits: Minor,
		Title: "The link's credentials expire within 14 days", Remedy: "Put new credentials into the edge's credentials file.",
	})
	ClientsRefused = define(Kind{
		Code: "clients_refused", Severity: Warning,
		Title: "New clients are refused", Remedy: "Raise `max_connections`, or the open-file limit if that is lower.",
	})
	LoginFailing = define(Kind{
		Code: "login_failing", Severity: Warning,
		Title: "A client is locked out", Remedy: "Correct the login of the device that `{status}` names, and restart it. If you have removed its login on purpose, acknowledge the alarm. Switch off a device that never had one.",
	})
	PortConfined = define(Kind{
		Code: "port_confined", Severity: Severe,
		Title: "A port without a login no longer serves the machines that used it", Remedy: "Give the port logins, or the host `0.0.0.0`, and restart. If you want it closed, give it the host `127.0.0.1`.",
	})
	LoginRemoved = define(Kind{
		Code: "login_removed", Severity: Note,
		Title: "A client whose user the plan has removed is kept out", Remedy: "Give the device another login, or switch it off. `hub edges show` has its address.",
	})
	RequestDenied = define(Kind{
		Code: "request_denied", Severity: Warning,
		Title: "A client keeps sending requests without the permission", Remedy: "Add the subject that `{status}` names to the user's permissions in the fleet file. If the client must not use it, acknowledge the alarm.",
	})
	SenderThrottled = define(Kind{
		Code: "sender_throttled", Severity: Warning,
		Title: "A sender has exceeded its publish limit for five minutes", Remedy: "Correct the device that `{status}` names, or raise its rate in `publish_limits`.",
	})
	LameDuck = define(Kind{
		Code: "lame_duck", Severity: Warning,
		Title: "The program is about to stop, and refuses new clients", Remedy: "Start it again when it has stopped.",
	})
)

// MQTT.
var (
	MQTTHeld = define(Kind{
		Code: "mqtt_held", Severity: Warning,
		Title: "MQTT messages wait, because a stream refuses them", Remedy: "Make room in the stream that `{status}` names, raise its limit on the size, or make it available again.",
	})
	MQTTStalled = define(Kind{
		Code: "mqtt_stalled", Severity: Warning, Lasts: 5 * time.Minute,
		Title: "An MQTT client has sent a message that the server refuses, and may keep resending it", Remedy: "Raise the limit or permit the topic that `{status}` names, or correct the client.",
	})
	MQTTLockedOut = define(Kind{
		Code: "mqtt_locked_out", Severity: Warning, Lasts: 5 * time.Minute,
		Title: "An MQTT client is refused again and again", Remedy: "Fix the cause that `{status}` names.",
	})
	MQTTSharedID = define(Kind{
		Code: "mqtt_shared_client_id", Severity: Warning, Lasts: 5 * time.Minute,
		Title: "Two MQTT devices use the same client ID, and keep disconnecting each other", Remedy: "Give each device an ID of its own.",
	})
	MQTTWaiting = define(Kind{
		Code: "mqtt_waiting", Severity: Note,
		Title: "Messages wait for MQTT clients that are not connected", Remedy: "Let the clients connect before you replace the computer; `edge mqtt sessions` lists them.",
	})
	MQTTLeftBehind = define(Kind{
		Code: "mqtt_left_behind", Severity: Warning, Lasts: Day,
		Title: "A replaced computer still had messages for MQTT clients", Remedy: "Publish again only what a client has missed before it moved to the new computer, and run `hub ack`.",
	})
	BridgeFailing = define(Kind{
		Code: "bridge_failing", Severity: Warning,
		Title: "A bridge to another MQTT broker has no connection, does not catch up, finds no subscriber, or is refused a message or a subscription", Remedy: "Fix the cause that `{status}` names.",
	})
	BridgeDropped = define(Kind{
		Code: "bridge_dropped", Severity: Warning, Lasts: Day,
		Title: "A bridge has dropped MQTT messages", Remedy: "Fix the cause that `{status}` names, and publish them again.",
	})
	BridgeIdle = define(Kind{
		Code: "bridge_idle", Severity: Note,
		Title: "A bridge's filters match none of a delivered stream's messages, which only other subscribers get", Remedy: "Unless those messages are not meant for the bridge, correct `out`.",
	})
	BridgeSessionLost = define(Kind{
		Code: "bridge_session_lost", Severity: Warning, Lasts: Day,
		Title: "The other broker has lost the session of a bridge", Remedy: "Publish there again what the bridge has missed while it was away.",
	})
	MQTTLost = define(Kind{
		Code: "mqtt_lost", Severity: Warning, Lasts: Day, Traits: Link | Loss,
		Title: "Acknowledged MQTT messages were dropped, or may be lost", Remedy: "Follow the advice of `{status}`, which depends on the cause.",
	})
)

// Connections to nats-servers.
var (
	RemoteDown = define(Kind{
		Code: "remote_down", Severity: Warning, Traits: Trial,
		Title: "A server listed in `leafnodes { remotes }` is not connected", Remedy: "Check that server, the network and the login.",
	})
	LeafTooLarge = define(Kind{
		Code: "leaf_too_large", Severity: Warning,
		Title: "A message was too large for a leaf node", Remedy: "Raise `max_payload` at both ends of the leaf node connection.",
	})
	LeafSubscriptions = define(Kind{
		Code: "leaf_subscriptions", Severity: Warning,
		Title: "A leaf node has too many subscriptions", Remedy: "Raise `max_subscriptions` at the server that the leaf node connects to, and let the clients subscribe again.",
	})
	LeafNamesakes = define(Kind{
		Code: "leaf_namesakes", Severity: Warning,
		Title: "Two leaf nodes have the same name", Remedy: "Give each a `server_name` of its own.",
	})
	LeafDropping = define(Kind{
		Code: "leaf_dropping", Severity: Warning,
		Title: "A leaf node's connection has just ended with unsent messages", Remedy: "Check the server at the other end, and the network. Use a mirror or source for messages that must not be lost.",
	})
	LeafRepeats = define(Kind{
		Code: "leaf_repeats", Severity: Warning,
		Title: "Messages arrive twice, over the link and over a leaf node connection", Remedy: "In the edge's `leafnodes { remotes }`, add the subjects of these messages to the connection's `deny_exports` and `deny_imports`.",
	})
	LeafSplit = define(Kind{
		Code: "leaf_split", Severity: Warning,
		Title: "A leaf cluster has joined several nodes of the hub with different logins, so it gets its own messages back", Remedy: "Give all its servers the same login. If they are separate clusters, give each its own name or JetStream domain.",
	})
	LeafExcluded = define(Kind{
		Code: "leaf_excluded", Severity: Warning,
		Title: "The servers of a leaf cluster connect to different nodes of the hub, but must all use the same node", Remedy: "List all nodes of the hub in the `remotes` of the server that `{status}` names.",
	})
)

// An edge's link.
var (
	LinkDown = define(Kind{
		Code: "link_down", Severity: Warning, After: settle, Traits: Link,
		Title: "The edge is not linked", Remedy: "Check its power, its network and the hub's address.",
	})
	LinkRefused = define(Kind{
		Code: "link_refused", Severity: Warning, After: settle, Traits: Link,
		Title: "The link is refused", Remedy: "Fix the cause that `hub edges` or `{edge} status` shows.",
	})
	LinkNodeDown = define(Kind{
		Code: "link_node_down", Severity: Warning, Traits: Link,
		Title: "The edge's hub node is down, and the edge has reached no other node", Remedy: "Start that node, and check that the edge can reach the others.",
	})
	LinkObstacle = define(Kind{
		Code: "link_obstacle", Severity: Warning, After: settle, Traits: Link,
		Title: "The edge is connected, but its messages do not get through", Remedy: "Fix the cause that `hub edges` or `{edge} status` shows.",
	})
	LinkSetup = define(Kind{
		Code: "link_setup", Severity: Warning, Traits: Link,
		Title: "A setting keeps the link from carrying messages", Remedy: "Correct the setting that `{status}` names, and reload.",
	})
	LinkRestarting = define(Kind{
		Code: "link_restarting", Severity: Warning, After: settle,
		Title: "The link restarts to apply a change", Remedy: "If the restart does not end, check the disk.",
	})
	StrangerRefused = define(Kind{
		Code: "stranger_refused", Severity: Warning, Traits: Link | Minor,
		Title: "The hub refuses an edge that it does not know", Remedy: "If the edge is yours, invite it again with `hub invite`. Otherwise run `hub edges forget` with its name.",
	})
	HubDistrusted = define(Kind{
		Code: "hub_distrusted", Severity: Warning,
		Title: "The hub knows no edge, and edges reject its certificate", Remedy: "If the hub has started with an empty store directory, stop it, and mount or restore the right one.",
	})
	RevokedBacklog = define(Kind{
		Code: "revoked_backlog", Severity: Warning, Lasts: Day, Traits: Link | Loss,
		Title: "A revoked edge has messages that have not reached the hub", Remedy: "Invite the edge again so that it can deliver the messages, or keep its disk so that they are not lost.",
	})
	RevokedDials = define(Kind{
		Code: "revoked_dials", Severity: Note, Traits: Link,
		Title: "A revoked device still dials", Remedy: "Switch it off if it is yours.",
	})
	RefusedDeviceRuns = define(Kind{
		Code: "refused_device_runs", Severity: Warning, Traits: Link,
		Title: "A revoked or replaced device still runs", Remedy: "If you still have it, fetch its messages with `hub edges collect`, and switch it off. If it was stolen, run `hub edges forget`.",
	})
	NameConflict = define(Kind{
		Code: "name_conflict", Severity: Warning, Traits: Link,
		Title: "A computer has the device key of another edge, for example because its disk was copied from that edge", Remedy: "Follow the advice of `hub edges`. The computer keeps its messages meanwhile.",
	})
	StoreCopied = define(Kind{
		Code: "store_copied", Severity: Warning, Traits: Link,
		Title: "The same edge runs on two machines, because its store directory was copied", Remedy: "Stop the copy, or the old computer after a move. If no messages of its own wait there, run `edge storage reset` on it before you invite it under a new name.",
	})
	BudgetUsed = define(Kind{
		Code: "budget_used", Severity: Warning, After: settle, Traits: Link,
		Title: "The link's monthly data budget is used up", Remedy: "Raise the link's setting `monthly`, or wait for the next month.",
	})
	ScheduleMissed = define(Kind{
		Code: "schedule_missed", Severity: Warning, After: settle, Traits: Link,
		Title: "The hours of an export's or import's `schedule` have passed, and messages still wait", Remedy: "Add hours to the `schedule`, or keep the edge connected during the scheduled hours.",
	})
	ClockWrong = define(Kind{
		Code: "clock_wrong", Severity: Warning, After: settle, Traits: Link | Minor,
		Title: "The edge's clock is wrong", Remedy: "Switch on time synchronisation at the edge.",
	})
	ClockBehind = define(Kind{
		Code: "clock_behind", Severity: Note,
		Title: "The edge's clock is behind the times of readings that it has stored", Remedy: "If the clock is slow, switch on time synchronisation at the edge. If it was ahead and is right now, do nothing.",
	})
	HubClockWrong = define(Kind{
		Code: "hub_clock_wrong", Severity: Warning, Traits: Link | Minor,
		Title: "The hub's clock is wrong", Remedy: "Switch on time synchronisation at the hub.",
	})
	PlanUnapplied = define(Kind{
		Code: "plan_unapplied", Severity: Warning, After: settle, Traits: Link | Minor,
		Title: "The edge has not applied its new plan", Remedy: "Run `{edge} plan` at the edge, which says why.",
	})
	PlanSkipped = define(Kind{
		Code: "plan_skipped", Severity: Warning, Traits: Minor,
		Title: "An edge has missed a change of the fleet file, because it was revoked, too old or not ready", Remedy: "Upgrade the edge if it is too old for its group, and run `hub fleet apply` again.",
	})
	UserUnrestricted = define(Kind{
		Code: "user_unrestricted", Severity: Note,
		Title: "A user that 0.9 has taken from the fleet file may use every subject", Remedy: "Give it `permissions` in the fleet file, and apply that.",
	})
	PlanDeferred = define(Kind{
		Code: "plan_deferred", Severity: Note,
		Title: "An edge keeps its former plan, because it is not ready for a change of the fleet file", Remedy: "Run `hub fleet diff FILE`, which says what the edge waits for.",
	})
	PlanMistake = define(Kind{
		Code: "plan_mistake", Severity: Warning, After: settle, Traits: Link | Minor,
		Title: "The edge's configuration file conflicts with its plan", Remedy: "Run `{edge} plan` at the edge, and correct the setting that it names.",
	})
	PlanDenied = define(Kind{
		Code: "plan_denied", Severity: Note, Traits: Link,
		Title: "The edge's owner refuses a part of its plan", Remedy: "Remove that part from the plan, or ask the owner to permit it.",
	})
)

// Exports.
var (
	ExportFailing = define(Kind{
		Code: "export_failing", Severity: Warning, After: settle, Traits: Link,
		Title: "An export is blocked", Remedy: "Fix the cause that `edge export ls` shows.",
	})
	ExportRefusing = define(Kind{
		Code: "export_refusing", Severity: Severe, After: settle,
		Title: "An export's stream refuses new messages", Remedy: "Raise the limits of the export's stream at the edge, fix what keeps its messages from reaching the hub, or correct the publishers' permissions.",
	})
	ExportSlow = define(Kind{
		Code: "export_slow", Severity: Warning, After: settle, Traits: Link,
		Title: "The edge gets messages faster than it can send them to the hub", Remedy: "Get a faster network connection, raise the link's setting `rate`, or export less.",
	})
	ExportQuiet = define(Kind{
		Code: "export_quiet", Severity: Warning, After: settle, Traits: Link | Minor,
		Title: "An export has had no new message for longer than its setting `expect` allows", Remedy: "Check that the programs at the edge run, and that they publish on the right subjects.",
	})
	SourceQuiet = define(Kind{
		Code: "source_quiet", Severity: Warning, After: settle, Traits: Link | Minor,
		Title: "A machine has sent nothing usable for longer than the setting `expect_each` allows", Remedy: "Check the machine that `edge sources` names. If it is gone, forget it with `--forget`.",
	})
	SourceUnusable = define(Kind{
		Code: "source_unusable", Severity: Warning, After: settle, Traits: Link | Minor,
		Title: "A machine no longer sends a usable value in a field that a rule reads", Remedy: "Correct the machine that `edge sources` names, or the rule. If the change is intended, forget the machine with `--forget`.",
	})
	ExportBehind = define(Kind{
		Code: "export_behind", Severity: Note, Traits: Link,
		Title: "Messages wait at the edge, and have not reached the hub yet", Remedy: "If this lasts, check the edge's network connection.",
	})
	ExportLost = define(Kind{
		Code: "export_lost", Severity: Warning, Lasts: Day, Traits: Link | Loss,
		Title: "Messages were lost", Remedy: "Follow the advice of `{status}`, which depends on the cause.",
	})
	ExportDamaged = define(Kind{
		Code: "export_damaged", Severity: Warning, Lasts: Day, Traits: Link | Loss,
		Title: "Messages were lost on the hub's disk", Remedy: "Check the hub's disk.",
	})
	ExportRefused = define(Kind{
		Code: "export_refused", Severity: Warning, Lasts: Day, Traits: Link,
		Title: "The edge has refused messages for an export", Remedy: "Check whether the export's stream at the edge is full, sealed or offline, or has a size limit, and whether a publisher lacks the permission for its subjects, or gets 409 for a reused ID.",
	})
	ExportReusedID = define(Kind{
		Code: "export_reused_id", Severity: Warning, Lasts: Day, Traits: Link | Loss,
		Title: "A publisher has used the ID of a different message", Remedy: "Give each message a `Nats-Msg-Id` of its own. Send those that the edge has not stored again with new IDs.",
	})
	ExportLate = define(Kind{
		Code: "export_late", Severity: Warning, Lasts: Day, Traits: Link,
		Title: "Messages have arrived for a past day that opening hours or a pause had closed", Remedy: "Run the reports of that day again. If the shop was open then, correct its hours.",
	})
	ExportSurplus = define(Kind{
		Code: "export_surplus", Severity: Warning, Lasts: Day, Traits: Link,
		Title: "The hub may have stored exported messages twice", Remedy: "Look for duplicates in the hub's stream.",
	})
	ExportEnded = define(Kind{
		Code: "export_ended", Severity: Warning, Lasts: UntilAcknowledged,
		Title: "After a change of an edge's plan, some subjects are no longer exported", Remedy: "Undo the change with `hub fleet undo`. If you intended it, run `hub ack`.",
	})
	ExportMissing = define(Kind{
		Code: "export_missing", Severity: Warning, Lasts: UntilAcknowledged,
		Title: "A client has come to an edge that does not export its subjects, although other edges do", Remedy: "Add the export to the edge's group. If the messages are meant to stay at the edge, run `hub ack`.",
	})
	ExportUnread = define(Kind{
		Code: "export_unread", Severity: Warning, Lasts: UntilAcknowledged,
		Title: "After a change, exported messages go to a stream that nothing reads", Remedy: "Undo the change with `hub fleet undo`, or give the stream a consumer or a sink. If you intended the change, run `hub ack`.",
	})
	SubjectsShared = define(Kind{
		Code: "subjects_shared", Severity: Warning, Lasts: UntilAcknowledged,
		Title: "`{n}` or `{name}` has given two edges the same prefix or filter", Remedy: "Give one of them another prefix or filter, for example with `{name}` in place of `{n}`. For an import with `deliver`, that change needs `--force`.",
	})
	ExportFiltered = define(Kind{
		Code: "export_filtered", Severity: Warning, Lasts: UntilAcknowledged,
		Title: "An export's new prefix hides its messages from a reader with a subject filter", Remedy: "Put the former prefix back, or let the reader's filter match the new subjects.",
	})
	ExportNoSource = define(Kind{
		Code: "export_no_source", Severity: Warning, Lasts: UntilAcknowledged,
		Title: "An export names a stream that its edge does not have", Remedy: "Correct the export, or create the stream at the edge.",
	})
	StreamMissing = define(Kind{
		Code: "export_stream_missing", Severity: Warning, Traits: Link,
		Title: "An exported stream does not exist at the edge, so its messages are not stored", Remedy: "Create the stream, or export its subjects instead.",
	})
	StaleKeys = define(Kind{
		Code: "stale_keys", Severity: Warning, Lasts: Day, Traits: Link,
		Title: "The hub still has keys that were removed from an exported bucket", Remedy: "Purge those keys at the hub. If the edge's bucket has a TTL, also give it a marker TTL (`--marker-ttl` of `nats kv`).",
	})
	RuleSlow = define(Kind{
		Code: "rule_slow", Severity: Warning, After: settle, Traits: Link,
		Title: "An export's rule does not keep up with the readings", Remedy: "Check the edge's processor load and its free disk space.",
	})
	RuleUnmatched = define(Kind{
		Code: "rule_unmatched", Severity: Warning, After: settle, Traits: Link,
		Title: "An export's rule names a field that the readings do not have", Remedy: "Correct the rule, or the publishers.",
	})
	CounterDoubtful = define(Kind{
		Code: "counter_doubtful", Severity: Warning, Lasts: Day, Traits: Link,
		Title: "A counter has made a step that may be false", Remedy: "Review the summaries that have `doubtful` before you use their `increase`.",
	})
	ReadingsUnreadable = define(Kind{
		Code: "readings_unreadable", Severity: Warning, Lasts: Day, Traits: Link,
		Title: "An export's rule could not read some messages", Remedy: "Correct the rule, or the publishers.",
	})
)

// Imports and live subjects.
var (
	ImportFailing = define(Kind{
		Code: "import_failing", Severity: Warning, After: settle, Traits: Link,
		Title: "An import is failing", Remedy: "Fix the cause that `{status}` names.",
	})
	ImportBehind = define(Kind{
		Code: "import_behind", Severity: Note, Traits: Link,
		Title: "An import is catching up", Remedy: "If this lasts, check the edge's network connection.",
	})
	ImportUnready = define(Kind{
		Code: "import_unready", Severity: Warning, After: settle,
		Title: "An import has not learned its subjects from the hub yet, so MQTT messages for it are not stored", Remedy: "Give the import a subject filter, or wait until the edge has reached the hub.",
	})
	ImportLost = define(Kind{
		Code: "import_lost", Severity: Warning, Lasts: Day, Traits: Link | Loss,
		Title: "An import, or an exported stream at the hub, has lost messages that programs had not processed yet", Remedy: "Publish the lost messages again at the hub.",
	})
	ImportRepeats = define(Kind{
		Code: "import_repeats", Severity: Warning, Lasts: Day, Traits: Link,
		Title: "An import, or a restored stream at the hub, may deliver messages a second time, although programs have processed them", Remedy: "Check whether those programs have done any work twice.",
	})
	ImportSkipped = define(Kind{
		Code: "import_skipped", Severity: Warning, Lasts: Day,
		Title: "An import has got another filter, and the edge's programs skip its older messages", Remedy: "Check whether the programs need those messages, and publish them again if so.",
	})
	ImportWentBack = define(Kind{
		Code: "import_went_back", Severity: Warning, Lasts: UntilAcknowledged,
		Title: "An imported stream was restored or created again at the hub, so the edges now have its older content", Remedy: "Put the up-to-date content back into the hub's stream, and run `hub ack`.",
	})
	ImportHeld = define(Kind{
		Code: "import_held", Severity: Warning, Traits: Link,
		Title: "A protected import gets no changes, because the hub's stream was restored or created again", Remedy: "Put the up-to-date content back into the hub's stream, and run `hub edges accept`.",
	})
	ImportEmptied = define(Kind{
		Code: "import_emptied", Severity: Warning, Traits: Link,
		Title: "A bucket was emptied at the hub, so its import with `protect: true` is empty too", Remedy: "Load the bucket's content again at the hub.",
	})
	DeliveryFailing = define(Kind{
		Code: "delivery_failing", Severity: Warning, After: settle,
		Title: "A stream has the setting `deliver`, but its messages do not reach subscribers", Remedy: "Fix the cause that `{status}` names. The messages wait in the stream.",
	})
	DeliveryPaused = define(Kind{
		Code: "delivery_paused", Severity: Warning,
		Title: "A stream with the setting `deliver` has waited five minutes for a slow or absent subscriber", Remedy: "Check the client that `{status}` names.",
	})
	DeliveryLost = define(Kind{
		Code: "delivery_lost", Severity: Warning, Lasts: Day, Traits: Loss,
		Title: "A stream with the setting `deliver` has lost messages before subscribers got them", Remedy: "Publish them again, and fix the cause that `{status}` names.",
	})
	DeliveryRepeats = define(Kind{
		Code: "delivery_repeats", Severity: Warning, Lasts: Day,
		Title: "An order has run twice or after its cancellation, or a stream with the setting `deliver` was restored, so subscribers may get messages again", Remedy: "Check whether the subscribers have done any work twice.",
	})
	DeliveryLeft = define(Kind{
		Code: "delivery_left", Severity: Warning,
		Title: "The setting `deliver` was removed, and undelivered messages pile up", Remedy: "Set `deliver` again, or delete the stream's consumer `petiole-deliver`.",
	})
	OrderUndelivered = define(Kind{
		Code: "order_undelivered", Severity: Warning,
		Title: "An order is overdue, was refused, or has no way to its addressee", Remedy: "Cancel it with `hub orders cancel`, and then send it again if it is still due.",
	})
	OrderBlocked = define(Kind{
		Code: "order_blocked", Severity: Warning, After: settle / 2,
		Title: "A machine is connected, but cannot get its orders", Remedy: "Let it subscribe to their topics at QoS 1, and acknowledge each on arrival. `{edge} status` names the machine and the cause.",
	})
	OrdersFailing = define(Kind{
		Code: "orders_failing", Severity: Warning, After: settle,
		Title: "Orders cannot be offered or followed", Remedy: "Fix the cause that `{status}` names. The orders wait in their stream.",
	})
	LiveDenied = define(Kind{
		Code: "live_denied", Severity: Note,
		Title: "A live entry skips some subjects, because they may carry renamed copies of messages that the edge's `deny` list blocks", Remedy: "Follow the advice of `{edge} status`, which names the subjects.",
	})
	RetainedHeld = define(Kind{
		Code: "retained_held", Severity: Warning,
		Title: "The hub was restored and has outdated retained MQTT messages, so the edge keeps its own", Remedy: "Publish or clear those topics again at the hub; `{edge} status` names them.",
	})
	LiveOff = define(Kind{
		Code: "live_off", Severity: Warning, After: settle, Traits: Link,
		Title: "A live entry is not in effect", Remedy: "Fix the cause that `{status}` names.",
	})
	LiveDropped = define(Kind{
		Code: "live_dropped", Severity: Warning, Lasts: 15 * time.Minute, Traits: Link,
		Title: "Live messages were dropped", Remedy: "Fix the cause that `{status}` names.",
	})
	DomainRefused = define(Kind{
		Code: "domain_refused", Severity: Warning, After: settle, Traits: Link,
		Title: "The hub cannot reach the edge's JetStream", Remedy: "Fix the cause that `{status}` names.",
	})
)

// Upgrades.
var (
	Crashed = define(Kind{
		Code: "crashed", Severity: Warning, Lasts: Day, Traits: Link | Minor,
		Title: "The edge has crashed", Remedy: "Read its log with `hub edges logs NAME --kept`.",
	})
	UpgradeFailed = define(Kind{
		Code: "upgrade_failed", Severity: Warning, Lasts: Day, Traits: Link | Minor,
		Title: "An upgrade has failed, and the previous version runs", Remedy: "Run `hub edges upgrade`, which shows the reason.",
	})
	ReleaseMissing = define(Kind{
		Code: "release_missing", Severity: Warning, After: settle, Traits: Link | Minor,
		Title: "The edge has fallen back to an older version after a successful upgrade", Remedy: "Upgrade the edge again, or install the newer version's package there.",
	})
	PackageOld = define(Kind{
		Code: "package_old", Severity: Note,
		Title: "The edge runs a release from the hub, and its installed package is too old to link after a restore", Remedy: "Install the current package there.",
	})
	RollbackWaits = define(Kind{
		Code: "rollback_waits", Severity: Warning, After: settle, Traits: Link | Minor,
		Title: "An upgrade has failed, and the edge cannot return to its previous version yet", Remedy: "Do not restart the edge. Run `edge upgrade` at the edge, and fix the cause that it shows.",
	})
	RolloutStopped = define(Kind{
		Code: "rollout_stopped", Severity: Warning,
		Title: "The upgrade of the edges cannot continue", Remedy: "Follow the advice of `hub edges upgrade`.",
	})
)

// The hub and its sinks.
var (
	EdgePortDown = define(Kind{
		Code: "edge_port_down", Severity: Severe, Traits: Readiness,
		Title: "The port for edges has failed", Remedy: "Restart the hub.",
	})
	SharedCause = define(Kind{
		Code: "shared_cause", Severity: Warning,
		Title: "Many edges have the same problem", Remedy: "Look at the hub and its network first.",
	})
	FleetUnsaved = define(Kind{
		Code: "fleet_unsaved", Severity: Warning,
		Title: "The hub cannot save its list of edges", Remedy: "Fix the cause that `hub edges` names.",
	})
	AccountUnused = define(Kind{
		Code: "account_unused", Severity: Warning,
		Title: "Edges export into an account that has no users, so no client can read their messages", Remedy: "Give the account a user, or invite the edges into another account with `hub invite --account`.",
	})
	NameContested = define(Kind{
		Code: "name_contested", Severity: Warning,
		Title: "Two edges or leaf nodes use the same name or JetStream domain", Remedy: "Change the name or domain of one of them.",
	})
	SinkFailing = define(Kind{
		Code: "sink_failing", Severity: Warning,
		Title: "A sink cannot write", Remedy: "Fix the cause that `{status}` names. The messages wait in the stream.",
	})
	SinkAwaitsEdge = define(Kind{
		Code: "sink_awaits_edge", Severity: Note,
		Title: "A sink waits for the first edge that exports to its stream", Remedy: "Let an edge join. Its export creates the stream.",
	})
	SinkBehind = define(Kind{
		Code: "sink_behind", Severity: Warning,
		Title: "A sink is behind", Remedy: "Check the load on the sink's database or disk, and on the hub.",
	})
	SinkGap = define(Kind{
		Code: "sink_gap", Severity: Warning, Lasts: Day, Traits: Loss,
		Title: "Messages are missing, or may be missing, from a sink's table or files", Remedy: "Fill or close the gaps that `hub reconcile` lists, which ends the alarm. `hub status` has the details.",
	})
	SinkRepeats = define(Kind{
		Code: "sink_repeats", Severity: Warning, Lasts: Day,
		Title: "A sink may have written messages twice", Remedy: "Read the details in `hub status`, and remove any duplicate rows.",
	})
	SinkRestore = define(Kind{
		Code: "sink_restore", Severity: Warning, Lasts: Day,
		Title: "A sink's stream, table or directory was restored to an earlier state", Remedy: "Read the details in `hub status`. If you had deleted rows, delete them again.",
	})
	SinkRefused = define(Kind{
		Code: "sink_refused", Severity: Warning, Lasts: Day,
		Title: "A sink's table has refused values", Remedy: "Correct the table or the publishers. The refused payloads are in the table's column `raw`.",
	})
	SinkNoPeriods = define(Kind{
		Code: "sink_no_periods", Severity: Note,
		Title: "A sink writes its rows, but cannot record which periods are complete", Remedy: "Run the SQL, or fix the cause, that `hub status` names.",
	})
	SinkNoRecords = define(Kind{
		Code: "sink_no_records", Severity: Warning,
		Title: "A sink writes its rows, but cannot remember how people change them", Remedy: "Run the SQL, or fix the cause, that `hub status` names.",
	})
	SinkNoIndex = define(Kind{
		Code: "sink_no_index", Severity: Warning,
		Title: "A sink writes its rows, but lacks the index by which it skips repeats", Remedy: "Run the SQL that `hub status` names. While the sink builds the index, this is only a note.",
	})
	SinkReusedIDs = define(Kind{
		Code: "sink_reused_ids", Severity: Note,
		Title: "A sink skips no repeats of some edges, because its table shows that their publishers reuse IDs", Remedy: "Give each message a `Nats-Msg-Id` of its own, and then give the sink `deduplicate: true`.",
	})
	SinkErasure = define(Kind{
		Code: "sink_erasure", Severity: Warning,
		Title: "A table has lost an erasure, or an erasure cannot go on", Remedy: "Follow the advice in `hub status`. After a restore of the database, erase the customer again.",
	})
	SinkClock = define(Kind{
		Code: "sink_clock", Severity: Warning, Lasts: Day,
		Title: "A sink has written an edge's messages with a wrong time", Remedy: "Correct the edge's clock.",
	})
)

// The edges of a site, at its head office.
var (
	EdgesBelow = define(Kind{
		Code: "edges_below", Severity: Warning, Traits: Link,
		Title: "Edges of a site fail the site's check", Remedy: "Run `hub edges` at the site, and fix or acknowledge their problems there.",
	})
	LostBelow = define(Kind{
		Code: "lost_below", Severity: Warning, Lasts: Day, Traits: Link | Loss,
		Title: "Edges of a site have lost messages", Remedy: "Run `hub edges` and `hub reconcile` at the site, which name the edges.",
	})
	SiteRepeats = define(Kind{
		Code: "site_repeats", Severity: Warning, Lasts: UntilAcknowledged,
		Title: "Edges have refilled a site's stream, so head office may store their messages twice", Remedy: "Head office ends this alarm by itself if it has skipped all repeats. If its check shows the alarm, see whether the readers of its stream have done any work twice. To see which stream was refilled, run `hub status`.",
	})
)

// Clusters and gateways.
var (
	NoLeader = define(Kind{
		Code: "no_leader", Severity: Severe,
		Title: "A stream or the cluster has no leader", Remedy: "Start the missing nodes. If they are gone for good, follow the advice of `{status}`.",
	})
	NodeUnready = define(Kind{
		Code: "node_unready", Severity: Severe, Traits: Readiness,
		Title: "This node is not a working member of its cluster", Remedy: "Follow the advice of `{status}`.",
	})
	NodeOffline = define(Kind{
		Code: "node_offline", Severity: Warning,
		Title: "A node is not connected, or does not answer", Remedy: "Start it and check the network, or run `hub remove` if it is gone for good.",
	})
	NodeUnwell = define(Kind{
		Code: "node_unwell", Severity: Warning,
		Title: "A node of the cluster has a problem that keeps it from working", Remedy: "Run `{status}` at that node.",
	})
	NodeLeaving = define(Kind{
		Code: "node_leaving", Severity: Warning,
		Title: "A node that you have removed waits for other nodes to take its replicas", Remedy: "If no other node matches a stream's placement, change that placement.",
	})
	ReplicaMissing = define(Kind{
		Code: "replica_missing", Severity: Warning,
		Title: "A stream lacks a working replica", Remedy: "Wait until the replica has been copied again, add a node, or lower the stream's number of replicas.",
	})
	ReplicaSingle = define(Kind{
		Code: "replica_single", Severity: Note,
		Title: "A stream that edges fill or import has only one replica", Remedy: "Follow the advice of `{status}`.",
	})
	ReplicaBehind = define(Kind{
		Code: "replica_behind", Severity: Warning,
		Title: "A replica has been behind for over 30 seconds", Remedy: "Do not stop any other node. If `{status}` shows no progress, check the disk and network of the replica's node.",
	})
	ReplicaStopped = define(Kind{
		Code: "replica_stopped", Severity: Severe,
		Title: "A replica has stopped", Remedy: "Follow the advice of `{status}`.",
	})
	GatewayDown = define(Kind{
		Code: "gateway_down", Severity: Warning,
		Title: "Another cluster is not connected", Remedy: "Check the network, and the setting `gateways`.",
	})
	GatewayConflict = define(Kind{
		Code: "gateway_conflict", Severity: Warning,
		Title: "Two clusters have streams with the same name or overlapping subjects", Remedy: "Delete or change one of the streams.",
	})
	MoveWaits = define(Kind{
		Code: "move_waits", Severity: Warning,
		Title: "A stream's move to another cluster makes no progress", Remedy: "Fix the cause that `{status}` names, or cancel the move.",
	})
	MoveHalted = define(Kind{
		Code: "move_halted", Severity: Severe,
		Title: "A stream is halted, because its new cluster has not confirmed the move", Remedy: "Connect the clusters. If one is gone for good, follow the advice of `{status}`.",
	})
	MoveFailed = define(Kind{
		Code: "move_failed", Severity: Warning, Lasts: Day,
		Title: "A stream's move has failed, and the stream stays in its cluster", Remedy: "Fix the cause that `{status}` names, and move the stream again.",
	})
	MoveDropped = define(Kind{
		Code: "move_dropped", Severity: Warning, Lasts: Day, Traits: Loss,
		Title: "Messages were dropped while their stream moved to another cluster", Remedy: "Publish the messages again, and make publishers wait for acknowledgements.",
	})
	GatewayHolds = define(Kind{
		Code: "gateway_holds", Severity: Severe,
		Title: "MQTT messages are not acknowledged, because they wait for another cluster", Remedy: "Fix the cause that `{status}` names.",
	})
)

// What this version cannot name.
var (
	Other = define(Kind{
		Code: "other", Severity: Warning,
		Title: "There is a further problem, for which this program has no code", Remedy: "Run `{status}` on the machine that has the problem.",
	})
)
