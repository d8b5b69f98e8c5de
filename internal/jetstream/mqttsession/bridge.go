package mqttsession

import "strings"

// BridgePrefix begins the client ID of the session of one of the server's own bridges. No other client may use it.
const BridgePrefix = "$bridge/"

// IsBridge reports whether a client ID begins with [BridgePrefix].
func IsBridge(clientID string) bool { return strings.HasPrefix(clientID, BridgePrefix) }

// Bridge describes the session of a bridge.
type Bridge struct {
	Info
	Account string // the caller of [Machine.Bridges] fills it in
	Filters []string
	// Unreleased has the messages of the bridge whose repeats the session knows.
	Unreleased []Inbound
}

// Backlog counts the messages that the other broker has not acknowledged.
func (b Bridge) Backlog() int { return b.Queued + b.InFlight }

// Bridges describes the sessions of the bridges, in no particular order.
func (m *Machine) Bridges() (list []Bridge) {
	for s := range m.All() {
		if !IsBridge(s.ClientID) {
			continue
		}
		b := Bridge{Info: m.Info(s)}
		for _, sub := range s.Subscriptions() {
			b.Filters = append(b.Filters, sub.Filter)
		}
		b.Unreleased = s.Open()
		list = append(list, b)
	}
	return list
}

// BridgeBacklogs returns the sequences of the queue that each bridge's session has yet to pass on, by the bridge's name.
func (m *Machine) BridgeBacklogs() map[string][]uint64 {
	backlogs := map[string][]uint64{}
	for s := range m.All() {
		name, ok := strings.CutPrefix(s.ClientID, BridgePrefix)
		if !ok {
			continue
		}
		for _, f := range s.flights {
			backlogs[name] = append(backlogs[name], f.seq)
		}
		for _, sub := range s.subs {
			if sub.backlog != nil {
				backlogs[name] = append(backlogs[name], sub.backlog.seqs(sub.next)...)
			}
		}
	}
	return backlogs
}
