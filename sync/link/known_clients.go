package link

import (
	"context"

	"petiole/internal/fleet"
	"petiole/internal/fleet/logins"
	"petiole/sync/plans"
)

// NotifyClients is NotifyDamage for the known clients of a replaced computer.
func (h *Hub) NotifyClients(n fleet.ClientsNotice) bool {
	return h.notifyEdge(login{n.Account, n.Edge}, plans.HandoverTopic, n.Handover)
}

// ForgetCall asks an edge to forget the clients at an address.
type ForgetCall struct {
	Account string `json:"account"`
	Edge    string `json:"edge"` // the device key
	Addr    string `json:"addr"`
}

// ForgetAddress sends the call to an edge that is linked to this node.
func (h *Hub) ForgetAddress(ctx context.Context, call ForgetCall) (logins.ForgetResult, error) {
	data, err := h.askEdge(ctx, login{call.Account, call.Edge}, plans.ForgetTopic, []byte(call.Addr))
	if err != nil {
		return logins.ForgetResult{}, err
	}
	return plans.DecodeForgotten(data)
}
