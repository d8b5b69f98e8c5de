package frame

// TypeProgram is the type of all frames on a lane that carries a release's program to an edge.
const TypeProgram Type = 0x50

// Refusal reports whether the code's cause lies in the hub's rights, streams or load, and not in what the
// edge has sent.
func (c Code) Refusal() bool {
	return c == CodeDenied || c == CodeStorage || c == CodeBusy || c == CodeTarget
}
