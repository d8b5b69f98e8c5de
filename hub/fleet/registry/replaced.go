package registry

import "slices"

// Replaced returns the public keys of the devices whose place the device with that key has taken. It
// leaves out those that have joined again under another name.
func (r *Registry) Replaced(key string) []string {
	s := r.state.Load()
	d := s.devices.get(s.nameOf(key))
	if d.Key != key {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(d.Former), func(former string) bool { return s.nameOf(former) != d.Name })
}
