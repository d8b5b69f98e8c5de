package main

import (
	"slices"
	"time"
)

// shrink searches for the shortest sequence of steps that still shows the same kind of difference,
// for no longer than budget. It first omits whole steps, and then arguments of the remaining steps.
func (p *pair) shrink(steps []step, found *difference, budget time.Duration) ([]step, *difference, error) {
	steps = steps[:found.step+1]
	kind, end := found.kind(), time.Now().Add(budget)
	try := func(candidate []step) (bool, error) {
		if time.Now().After(end) {
			return false, nil
		}
		d, err := p.run(candidate)
		if err != nil || d == nil || d.kind() != kind {
			return false, err
		}
		steps, found = candidate[:d.step+1], d
		return true, nil
	}
	for shorter := true; shorter; {
		shorter = false
		for i := len(steps) - 2; i >= 0; i-- {
			if i > len(steps)-2 {
				continue
			}
			ok, err := try(slices.Delete(slices.Clone(steps), i, i+1))
			if err != nil {
				return steps, found, err
			}
			shorter = shorter || ok
		}
		for i := 0; i < len(steps); i++ {
			for _, args := range smaller(steps[i].args) {
				candidate := slices.Clone(steps)
				candidate[i].args = args.(object)
				ok, err := try(candidate)
				if err != nil {
					return steps, found, err
				}
				if ok {
					shorter = true
					i-- // stay at this step, and try to shrink it further
					break
				}
			}
		}
	}
	return steps, found, nil
}

// smaller returns copies of the JSON value v, each of which lacks one field or element, at any
// depth.
func smaller(v any) []any {
	var out []any
	switch v := v.(type) {
	case object:
		for _, k := range sortedKeys(v) {
			out = append(out, without(v, k))
		}
		for _, k := range sortedKeys(v) {
			for _, part := range smaller(v[k]) {
				c := without(v)
				c[k] = part
				out = append(out, c)
			}
		}
	case []any:
		for i := range v {
			out = append(out, slices.Delete(slices.Clone(v), i, i+1))
		}
		for i := range v {
			for _, part := range smaller(v[i]) {
				c := slices.Clone(v)
				c[i] = part
				out = append(out, c)
			}
		}
	}
	return out
}
