package api

import "time"

// TypeStreamCancelMove is the type of the response to STREAM.CANCEL_MOVE.
const TypeStreamCancelMove = TypePrefix + "stream_cancel_move_response"

// DesiredCluster describes a stream's running move to another cluster.
type DesiredCluster struct {
	Created  time.Time     `json:"created"`
	Name     string        `json:"name"`
	Replicas []DesiredPeer `json:"replicas,omitempty"`
	Origin   DesiredOrigin `json:"origin"`
	Status   DesiredStatus `json:"status"`
}

// DesiredPeer is a node that is to get a replica.
type DesiredPeer struct {
	Name string `json:"name"`
	Peer string `json:"peer"` // the node's identity
}

// DesiredOrigin is what a stream keeps if its move is cancelled.
type DesiredOrigin struct {
	Replicas  int        `json:"replicas"`
	Placement *Placement `json:"placement,omitempty"`
}

// DesiredStatus says what a move does, or waits for.
type DesiredStatus struct {
	Description string `json:"description"`
	Type        string `json:"type"`
	Err         string `json:"err,omitempty"`
}

// MoveInProgress is [ErrStreamMoveInProgress] with its remedy.
func MoveInProgress(stream string) *Error {
	e := *ErrStreamMoveInProgress
	e.Description += ": wait until `hub status` no longer shows it, or run `nats stream cluster cancel-move " + stream + "`"
	return &e
}
