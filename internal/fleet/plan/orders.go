package plan

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
)

// An entry of the fleet file's `orders` is a protected import and an export. The import brings the open orders, and
// the export returns their receipts. So rights, ledgers and the link treat both like any other.

// Placeholders of [Orders.To].
const (
	ByUser   = "{user}"
	ByClient = "{client}"
)

const (
	// DefaultOrdersFrom is where the subjects of an edge's orders begin, unless its entry says otherwise.
	DefaultOrdersFrom = "orders.{name}"
	// ReceiptsPrefix turns the subject of an order into that of its receipts.
	ReceiptsPrefix = "receipts."
	// MaxWithin limits [Orders.Within].
	MaxWithin = 366 * 24 * time.Hour
	// receiptsKept is how long an edge keeps a receipt after the order's time, so that a restored hub gets it again.
	receiptsKept = 7 * 24 * time.Hour
)

// Orders has the settings of an import of orders. It is zero for any other import.
type Orders struct {
	// To matches the subjects at the edge. It has [ByUser] or [ByClient] as one token, unless User is set. It is empty
	// for a site, which passes the orders on.
	To     string   `json:"to,omitempty"`
	User   string   `json:"user,omitempty"` // the addressee of all orders
	Within Duration `json:"within"`
}

// OrdersImport returns the import for the orders whose subjects begin with from.
func OrdersImport(from string, o Orders) Import {
	root, _, _ := strings.Cut(from, ".")
	return Import{Stream: strings.ToUpper(root), Filter: from + ".>", Protect: On, Orders: o}
}

// ReceiptsStream returns the name of the stream that has the receipts for a stream of orders.
func ReceiptsStream(orders string) string { return orders + receiptsSuffix }

const receiptsSuffix = "_RECEIPTS"

// NamesReceipts reports whether a stream's name is that of a [ReceiptsStream].
func NamesReceipts(stream string) bool { return strings.HasSuffix(stream, receiptsSuffix) }

// HasOrders reports whether the import brings orders.
func (i Import) HasOrders() bool { return i.Orders != Orders{} }

// PassesOrders reports whether the import brings orders for the edges of a site.
func (i Import) PassesOrders() bool { return i.HasOrders() && i.Orders.To == "" }

// MovesOrders reports whether next replaces an edge's import of orders with another `from` in the same stream.
func (i Import) MovesOrders(next Import) bool {
	delivers := i.Orders.To != "" && next.Orders.To != ""
	return delivers && i.Stream == next.Stream && !subject.Subset(i.Filter, next.Filter)
}

// From returns the beginning of the subjects of an import of orders.
func (i Import) From() string { return strings.TrimSuffix(i.Filter, ".>") }

// AllOrders returns the pattern of the whole stream that an import of orders reads.
func (i Import) AllOrders() string { return subject.Token(i.Filter, 0) + ".>" }

// Receipts returns the export that belongs to an import of orders.
func (i Import) Receipts() Export {
	stream := ReceiptsStream(i.Stream)
	keep := DurationOf(i.Orders.Within.Value() + receiptsKept)
	return Export{Stream: stream, To: stream, Origin: true, Keep: keep, OnFull: Reject}
}

// OrderImports returns the plan's imports of orders.
func (p *Plan) OrderImports() (list []Import) {
	for _, i := range p.Imports {
		if i.HasOrders() {
			list = append(list, i)
		}
	}
	return list
}

// AddOrders adds imports of orders, and their exports.
func (p *Plan) AddOrders(imports ...Import) {
	for _, i := range imports {
		p.Imports = append(slices.Clip(p.Imports), i)
		p.Exports = append(slices.Clip(p.Exports), i.Receipts())
	}
}

// WithoutOrders undoes [Plan.AddOrders] in a copy of the plan.
func (p *Plan) WithoutOrders() Plan {
	rest := *p.Clone()
	rest.Exports = slices.DeleteFunc(rest.Exports, p.SendsReceipts)
	rest.Imports = slices.DeleteFunc(rest.Imports, Import.HasOrders)
	return rest
}

// SendsReceipts reports whether x belongs to one of the plan's imports of orders.
func (p *Plan) SendsReceipts(x Export) bool {
	return slices.ContainsFunc(p.Imports, func(i Import) bool {
		return i.HasOrders() && x.Stream == ReceiptsStream(i.Stream) && x.To == x.Stream
	})
}

// ordersLine describes an import of orders in the words of the fleet file.
func (i Import) ordersLine() string {
	o := i.Orders
	details := flag("to "+o.To, o.To != "") + flag("user "+o.User, o.User != "") + ", within " + string(o.Within)
	return fmt.Sprintf("orders from %s (%s)", i.From(), details[len(", "):])
}

// validateOrders checks an import of orders, after the placeholders for the edge's name are expanded.
func (i Import) validateOrders() error {
	if !i.HasOrders() {
		return nil
	}
	from, within := i.From(), i.Orders.Within.Value()
	switch {
	case subject.HasWildcard(from) || guard.Internal(from) || strings.Contains(from, "/"):
		return errors.New(`from must be the beginning of a subject, with dots and without wildcards, such as "orders.{name}"`)
	case HasKeys(i.Stream) || strings.HasSuffix(i.Stream, ReceiptsStream("")):
		return fmt.Errorf("from would name the stream %s, which is reserved; begin it with another word", i.Stream)
	case i != OrdersImport(from, i.Orders):
		return errors.New("an import of orders takes no other settings")
	case within < time.Second || within > MaxWithin:
		return errors.New(`within must say how long an order may wait, from "1s" to "366d"`)
	}
	return i.Orders.validateAddressee()
}

func (o Orders) validateAddressee() error {
	placeholders := strings.Count(o.To, ByUser) + strings.Count(o.To, ByClient)
	pattern, _, _ := o.Pattern()
	switch {
	case o.To == "" && o.User != "":
		return errors.New(`user needs to, such as to: "cmd.>"`)
	case o.To == "":
		return nil
	case strings.ContainsAny(o.To, "/#+"):
		return errors.New(`to is a subject: write "cmd.{user}.>" for the topics cmd/USER/#`)
	case strings.ContainsAny(pattern, "{}"):
		return errors.New(`to takes {user} or {client} once, as a whole token, and no other placeholder, as in "cmd.{user}.>"`)
	case placeholders == 0 && o.User == "":
		return errors.New(`to names no addressee: give it {user} or {client}, as in "cmd.{user}.>", or add user: NAME`)
	case placeholders > 0 && o.User != "":
		return errors.New("user takes the place of the placeholder in to; keep one of them")
	case !printable(o.User) || HasPlaceholder(o.User):
		return errors.New("user must be a name without placeholders or control characters")
	case guard.Internal(pattern):
		return errors.New("to must not begin with $ or _")
	}
	return checkSubject(pattern)
}

// Pattern returns To with a wildcard for its placeholder. at is the index of that token, or -1.
func (o Orders) Pattern() (pattern, placeholder string, at int) {
	tokens := strings.Split(o.To, ".")
	at = slices.IndexFunc(tokens, func(t string) bool { return t == ByUser || t == ByClient })
	if at >= 0 {
		placeholder, tokens[at] = tokens[at], "*"
	}
	return strings.Join(tokens, "."), placeholder, at
}

// validateOrders checks that each import of orders has its export, and that no live entry brings the orders too.
func (p *Plan) validateOrders() error {
	for _, i := range p.OrderImports() {
		want := i.Receipts()
		isWanted := func(x Export) bool { return x.String() == want.String() && x.Canonical() == want.ExportSettings }
		if !slices.ContainsFunc(p.Exports, isWanted) {
			return fmt.Errorf("the orders from %s lack the export of their receipts; apply the fleet file again", i.From())
		}
		for _, l := range p.Live {
			if !l.IsUp() && Overlaps(l.HubSubject(), i.Filter) {
				return fmt.Errorf("the live entry %q would bring the orders from %s a second time; narrow or remove that entry", l.String(), i.From())
			}
		}
	}
	return nil
}
