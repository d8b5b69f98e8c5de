package admin

// WhyCommand is the command that explains where a message goes. Its request is a [WhyRequest], and
// its response a list of [Path].
const WhyCommand = "why"

// WhyRequest asks where a message on a subject would go. The subject is the one used at the program
// that receives the request.
type WhyRequest struct {
	Subject string `json:"subject"`
	Account string `json:"account,omitempty"` // if empty, the account of the link between edge and hub, or else the global account
	Edge    string `json:"edge,omitempty"`    // at a hub, the edge to look at; empty: all
}

// Path describes where a message goes from one starting point.
type Path struct {
	From  string `json:"from"` // the starting point, such as "published at this edge"
	Steps []Step `json:"steps"`
}

// Step is a destination of a message, or something that stops it.
type Step struct {
	To      string `json:"to"` // the destination, such as "stream SALES" or "edge store-42"
	Reached bool   `json:"reached"`
	Detail  string `json:"detail,omitempty"` // how the message gets there, or why it does not
}
