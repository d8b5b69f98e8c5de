// Package sparkplug reads the subjects and payloads of Sparkplug B. It keeps no state: the caller remembers
// each [Birth], because later messages leave out the names and types of their metrics.
package sparkplug

import "strings"

// Namespace is the first token of Sparkplug's subjects, for the topic level spBv1.0.
const Namespace = "spBv1//0"

// Kind is a message type, without the letter for a node or a device.
type Kind string

// The kinds that have readings.
const (
	KindBirth Kind = "BIRTH"
	KindData  Kind = "DATA"
	KindDeath Kind = "DEATH"
)

// NodeOrDevice is a node, or one of its devices.
type NodeOrDevice struct {
	Group, Node string
	Device      string // "" for the node itself
}

// ParseSubject reads the subject of a birth, of data or of a death. For any other, the kind is "".
func ParseSubject(subject string) (NodeOrDevice, Kind) {
	tokens := strings.SplitN(subject, ".", 6)
	if len(tokens) < 4 || len(tokens) > 5 || tokens[0] != Namespace {
		return NodeOrDevice{}, ""
	}
	s, letter := NodeOrDevice{Group: tokens[1], Node: tokens[3]}, "N"
	if len(tokens) == 5 {
		s.Device, letter = tokens[4], "D"
	}
	rest, ok := strings.CutPrefix(tokens[2], letter)
	if kind := Kind(rest); ok && (kind == KindBirth || kind == KindData || kind == KindDeath) {
		return s, kind
	}
	return NodeOrDevice{}, ""
}

// ParseTagSubject returns the source that has a [NodeOrDevice.TagSubject].
func ParseTagSubject(subject string) NodeOrDevice {
	group, rest, _ := strings.Cut(strings.TrimPrefix(subject, Namespace+"."), ".TAGS.")
	node, device, _ := strings.Cut(rest, ".")
	return NodeOrDevice{group, node, device}
}

// NodeBirth returns the subject of the node's births, for that of a birth, of data or of a death. Otherwise it returns "".
func NodeBirth(subject string) string {
	if !strings.HasPrefix(subject, Namespace) { // spares most subjects the allocation
		return ""
	}
	if s, kind := ParseSubject(subject); kind != "" {
		return s.WithDevice("").BirthSubject()
	}
	return ""
}

// WithDevice returns a device of the same node, or the node for "".
func (s NodeOrDevice) WithDevice(device string) NodeOrDevice {
	return NodeOrDevice{s.Group, s.Node, device}
}

// TagSubject returns the subject of the source's tags. No host application takes it for one of protobuf.
func (s NodeOrDevice) TagSubject() string { return s.subject("TAGS", "TAGS") }

// BirthSubject returns the subject of the source's births.
func (s NodeOrDevice) BirthSubject() string { return s.subject("NBIRTH", "DBIRTH") }

// Sequenced returns patterns for all messages that the [Seq] of the source's node counts.
func (s NodeOrDevice) Sequenced() []string {
	node, devices := s.WithDevice(""), s.WithDevice("*")
	return []string{
		node.BirthSubject(), node.subject("NDATA", ""),
		devices.BirthSubject(), devices.subject("", "DDATA"), devices.subject("", "DDEATH"),
	}
}

func (s NodeOrDevice) subject(ofNode, ofDevice string) string {
	if s.Device == "" {
		return Namespace + "." + s.Group + "." + ofNode + "." + s.Node
	}
	return Namespace + "." + s.Group + "." + ofDevice + "." + s.Node + "." + s.Device
}
