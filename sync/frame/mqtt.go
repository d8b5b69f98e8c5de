package frame

// The feature bits for MQTT on live subjects.
const (
	// FeatureConfirm says that the hub reports whether it has stored a write to an import.
	FeatureConfirm uint64 = 1 << 27
	// FeatureRetained says that this end keeps retained MQTT messages, and allows [TypeRetained].
	FeatureRetained uint64 = 1 << 28
	// FeatureRetainedMarks says that the ends exchange marks, which reveal that the hub's retained messages were restored.
	FeatureRetainedMarks uint64 = 1 << 36
)
