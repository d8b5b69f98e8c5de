package frame

// The ends exchange feature bits in Hello and Welcome. A feature is used if both set its bit. Unknown bits are
// ignored. A bit says what an end has switched on, or what it is.

// UnusedFeaturesOf09 has the bits that 0.9 sets, and that no end reads. No new feature may take one.
const UnusedFeaturesOf09 uint64 = 0xff<<3 | 1<<20 | 1<<24 | 1<<26 | 1<<27 | 1<<29 | 1<<31 | 7<<35 | 7<<48

// Services and settings.
const (
	FeatureS2         uint64 = 1 << 0  // frames may be compressed with S2
	FeatureZstd       uint64 = 1 << 1  // batches of exports and feeds may be compressed with Zstandard
	FeatureLive       uint64 = 1 << 2  // live subjects, with frame types 0x20 to 0x2f
	FeatureFeed       uint64 = 1 << 12 // feeds, with frame types 0x40 to 0x4f
	FeaturePlan       uint64 = 1 << 13 // the edge has joined by invitation, and gets its plan
	FeatureUpgrade    uint64 = 1 << 19 // upgrades from the hub; the edge's status says whether its owner consents
	FeatureLogs       uint64 = 1 << 22 // the requests of package logs; it does not imply consent
	FeatureRetained   uint64 = 1 << 28 // this end keeps retained MQTT messages
	FeatureConditions uint64 = 1 << 30 // the edge reports its conditions, and takes acknowledgements
	// FeaturePlanVersions says which settings of a plan this end knows. Package plan assigns the bits.
	FeaturePlanVersions uint64 = 0x1f << 51
)

// Roles.
const (
	FeatureNodes     uint64 = 1 << 11 // the hub names its addresses
	FeatureMove      uint64 = 1 << 15 // the hub is a cluster, and may ask the edge to move
	FeatureSingle    uint64 = 1 << 32 // all those addresses lead to one server
	FeatureInquiry   uint64 = 1 << 25 // the connection only asks for obstacles, and replaces no other
	FeatureSite      uint64 = 1 << 42 // the edge is a hub that has joined this one
	FeatureClustered uint64 = 1 << 45 // that site is a cluster
	FeatureReplaced  uint64 = 1 << 46 // another computer has replaced the edge's
	FeatureSuccessor uint64 = 1 << 47 // the edge's has replaced another
)
