package frame

// The ends exchange feature bits in Hello and Welcome. A feature is used if both set its bit. Unknown bits are
// ignored. This file has all bits, by the first release that uses them.

// The features of 0.1.
const (
	// FeatureS2 allows frames compressed with S2.
	FeatureS2 uint64 = 1 << 0
)

// The features of 0.2.
const (
	// FeatureQuiet says that the hub honors the edge's QUIC idle timeout. Older hubs end the
	// connection after 5 s of silence.
	FeatureQuiet uint64 = 1 << 4
	// FeatureBrief allows brief frames.
	FeatureBrief uint64 = 1 << 5
	// FeatureTokens says that the hub accepts messages whose subject has a "*" or ">" token. Older
	// hubs refuse the batch.
	FeatureTokens uint64 = 1 << 6
	// FeatureRequests allows requests and responses.
	FeatureRequests uint64 = 1 << 7
	// FeatureAccounts says that the hub's Welcome may name the edge's account.
	FeatureAccounts uint64 = 1 << 8
	// FeatureReport says that the hub accepts the edge's status reports.
	FeatureReport uint64 = 1 << 9
	// FeatureAnnotate says that the hub applies an Offer's Prefix and Origin.
	FeatureAnnotate uint64 = 1 << 10
	// FeatureNodes says that the hub names its addresses. Without FeatureSingle it is a cluster, and may send CodeMoved.
	FeatureNodes uint64 = 1 << 11
)

// The features of 0.3.
const (
	// FeatureLive allows live subjects. Frame types 0x20 to 0x2f belong to it.
	FeatureLive uint64 = 1 << 2
	// FeatureWindow allows the window that all lanes share, and the edge's limits; frame types 0x30
	// to 0x37 belong to it.
	FeatureWindow uint64 = 1 << 3
	// FeatureFeed allows feeds, which copy the hub's streams to the edge; frame types 0x40 to 0x4f
	// belong to it.
	FeatureFeed uint64 = 1 << 12
	// FeaturePlan says that the hub sends an invited edge its plan: the settings that the hub keeps
	// for that edge.
	FeaturePlan uint64 = 1 << 13
	// FeatureMove says that the edge moves to another node when the hub asks it to.
	FeatureMove uint64 = 1 << 15
)

// The features of 0.4.
const (
	// FeatureZstd allows the batches of exports and feeds to be compressed with Zstandard.
	FeatureZstd uint64 = 1 << 1
	// FeatureUpgrade allows upgrades from the hub, and [TypeProgram]. The edge's status, not this bit, says
	// whether its owner consents.
	FeatureUpgrade uint64 = 1 << 19
	// FeatureLiveChanges says that an end changes its live entries, its max_payload and its connection
	// without loss, counts what a connection has lost, and reports the subscribers of pulls.
	FeatureLiveChanges uint64 = 1 << 20
	// FeatureLogs says that an end knows the requests of package logs. It does not imply consent.
	FeatureLogs uint64 = 1 << 22
	// FeatureObstacles says that the hub tells what keeps its node from serving the edge, and that the
	// edge then looks for a better node by itself.
	FeatureObstacles uint64 = 1 << 24
	// FeatureInquiry says that the connection only asks for these obstacles, and replaces no other.
	FeatureInquiry uint64 = 1 << 25
	// FeatureRules says that this end knows exports with a rule, and the reports about their readings.
	FeatureRules uint64 = 1 << 26
	// FeatureConfirm says that the hub reports whether it has stored a write to an import.
	FeatureConfirm uint64 = 1 << 27
	// FeatureRetained says that this end keeps retained MQTT messages, and allows [TypeRetained].
	FeatureRetained uint64 = 1 << 28
	// FeatureStandby says that an end understands [Interest.Standby] and [Interest.Access].
	FeatureStandby uint64 = 1 << 29
)

// The features of 0.5.
const (
	// FeatureConditions says that the edge reports its conditions, and takes the hub's acknowledgements.
	FeatureConditions uint64 = 1 << 30
	// FeatureSingle says that all those addresses lead to one server, so a fail-over would gain nothing.
	FeatureSingle uint64 = 1 << 32
	// FeatureSessions says that a hub also announces [Interest.Standby] for the persistent sessions that are connected.
	FeatureSessions uint64 = 1 << 35
	// FeatureRetainedMarks says that the ends exchange marks, which reveal that the hub's retained messages were restored.
	FeatureRetainedMarks uint64 = 1 << 36
	// FeaturePlanVersions reserves bit 31 and bits 48 to 55. Each says that this end knows the settings that one
	// release has added to plans. Package plan assigns them.
	FeaturePlanVersions uint64 = 1<<31 | 0xff<<48
)

// The features of 0.6.
const (
	// FeatureMarks says that the edge answers the hub's questions for marks in its reports.
	FeatureMarks uint64 = 1 << 37
	// FeatureSite says in a hello that the edge is a site: a hub that has joined this one. In a welcome it says
	// that the hub knows sites.
	FeatureSite uint64 = 1 << 42
)

// The features of 0.7.
const (
	// FeatureClustered says in a hello that the site is a cluster, and so refuses some entries of a plan.
	FeatureClustered uint64 = 1 << 45
	// FeatureReplaced says in a welcome that another computer has replaced the edge's, and FeatureSuccessor that
	// the edge's has replaced another.
	FeatureReplaced  uint64 = 1 << 46
	FeatureSuccessor uint64 = 1 << 47
)
