package main

// severalReasons reports whether the servers give different errors for a step only because the step
// has several mistakes. To prove that, it corrects one mistake at a time, until one server gives
// the error that the other gave at first. The result changed is true if a server accepted a
// corrected step. Its state has then changed, so the remaining steps cannot run.
func (p *pair) severalReasons(d *difference) (proven, changed bool, err error) {
	if !refused(d.edge) || !refused(d.nats) {
		return false, false, nil
	}
	heard := map[string]bool{d.edge + d.nats: true}
	for open := []object{d.after.args}; len(open) > 0; open = open[1:] {
		for _, args := range corrections(open[0], d) {
			edge, nats, err := ask(p, func(x *peer) (string, error) { return verbs[d.after.verb](x, args, d.step) })
			if err != nil {
				return false, changed, err
			}
			if edge == d.nats || nats == d.edge {
				p.passed["several-reasons"]++
				p.trace("  several reasons: %s\n%s\n", text(args), d)
				return true, changed, nil
			}
			if !refused(edge) || !refused(nats) {
				changed = true
			} else if !heard[edge+nats] {
				heard[edge+nats] = true
				open = append(open, args)
			}
		}
	}
	return false, changed, nil
}

// corrections returns variants of a step's arguments, in search of one with fewer mistakes. Each
// variant omits one argument, or resets it to the value in the last step that created or edited the
// same stream or consumer.
func corrections(args object, d *difference) []object {
	var out []object
	for _, v := range smaller(args) {
		out = append(out, v.(object))
	}
	var last object
	for _, s := range d.before {
		if (s.verb == "stream" || s.verb == "edit" || s.verb == "consumer") && s.args["name"] == args["name"] {
			last = s.args
		}
	}
	for _, k := range sortedKeys(last) {
		if text(last[k]) != text(args[k]) {
			c := without(args)
			c[k] = last[k]
			out = append(out, c)
		}
	}
	return out
}
