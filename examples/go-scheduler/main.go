// A first-fit scheduler that needs only Go's standard library.
//
//	kubesim go build -C examples/go-scheduler -o "$PWD/first-fit" .
//	kubesim replay examples/trace --external-scheduler ./first-fit
//
// It binds the waiting Pods, by priority and then by age, each to the first ready node that has room. It knows nothing of selectors,
// tolerations, gangs or preemption.
package main

import (
	"cmp"
	"flag"
	"fmt"
	"log"
	"maps"
	"os"
	"slices"
	"time"
)

type scheduler struct {
	api         *client
	name        string
	pods, nodes map[string]*object // by uid
	seen        int
}

func main() {
	name := flag.String("name", "default-scheduler", "the spec.schedulerName of the Pods to place")
	kubeconfig := flag.String("kubeconfig", os.Getenv("KUBECONFIG"), "a kubeconfig in JSON, with a token")
	flag.Parse()
	api, err := connect(*kubeconfig)
	if err != nil {
		log.Fatal(err)
	}
	s := scheduler{api: api, name: *name, pods: map[string]*object{}, nodes: map[string]*object{}}
	events := make(chan event, 1024)
	for _, resource := range []string{"nodes", "pods"} {
		for _, each := range api.listAndWatch(resource, events) {
			s.update(event{Object: each, resource: resource})
		}
	}
	for {
		var retry <-chan time.Time
		if err := s.schedule(); err != nil {
			log.Print(err)
			retry = time.After(time.Second)
		}
		select {
		case <-retry:
		case first := <-events:
			s.update(first)
			time.Sleep(time.Millisecond) // so that the changes of one instant are decided on together
			for len(events) > 0 {
				s.update(<-events)
			}
		}
	}
}

func (s *scheduler) update(e event) {
	objects, uid := s.nodes, e.Object.Metadata.UID
	if e.resource == "pods" {
		objects = s.pods
	}
	s.seen++
	e.Object.age = s.seen
	if old := objects[uid]; old != nil {
		// The event may be older than this scheduler's own binding.
		e.Object.age, e.Object.isReported = old.age, old.isReported
		e.Object.Spec.NodeName = cmp.Or(e.Object.Spec.NodeName, old.Spec.NodeName)
	}
	objects[uid] = e.Object
	if phase := e.Object.Status.Phase; e.Type == "DELETED" || phase == "Succeeded" || phase == "Failed" {
		delete(objects, uid)
	}
}

func (s *scheduler) schedule() error {
	free := map[string]amounts{}
	for _, node := range s.nodes {
		if len(node.Spec.Taints) == 0 && !node.Spec.Unschedulable {
			free[node.Metadata.Name] = parseAmounts(node.Status.Allocatable)
		}
	}
	var waiting []*object
	for _, pod := range s.pods {
		if room, ok := free[pod.Spec.NodeName]; ok {
			room.subtract(pod.requests())
		} else if pod.Spec.NodeName == "" && pod.Spec.SchedulerName == s.name {
			waiting = append(waiting, pod)
		}
	}
	slices.SortFunc(waiting, func(a, b *object) int { return cmp.Or(b.Spec.Priority-a.Spec.Priority, a.age-b.age) })
	names := slices.Sorted(maps.Keys(free))
	for _, pod := range waiting {
		if err := s.place(pod, names, free); err != nil {
			return err
		}
	}
	return nil
}

// place binds a Pod, or else marks it as unschedulable, which is what a batch queue and an autoscaler wait for.
func (s *scheduler) place(pod *object, names []string, free map[string]amounts) error {
	path := fmt.Sprintf("namespaces/%s/pods/%s", pod.Metadata.Namespace, pod.Metadata.Name)
	requests := pod.requests()
	if index := slices.IndexFunc(names, func(name string) bool { return free[name].covers(requests) }); index >= 0 {
		binding := `{"apiVersion": "v1", "kind": "Binding", "metadata": {"name": %q}, "target": {"kind": "Node", "name": %q}}`
		if err := s.api.write("POST", path+"/binding", fmt.Sprintf(binding, pod.Metadata.Name, names[index])); err != nil {
			return err
		}
		pod.Spec.NodeName = names[index]
		free[names[index]].subtract(requests)
	} else if !pod.isReported {
		condition := `{"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "no node has room"}`
		if err := s.api.write("PATCH", path+"/status", `{"status": {"conditions": [`+condition+`]}}`); err != nil {
			return err
		}
		pod.isReported = true
	}
	return nil
}
