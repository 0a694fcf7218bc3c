package main

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"log"
	"math"
	"net/http"
	"os"
	"strconv"
	"strings"
	"unicode"
)

// object has the fields of a Pod and of a Node that the scheduler reads.
type object struct {
	Metadata struct{ Name, Namespace, UID string }
	Spec     struct {
		NodeName, SchedulerName string
		Priority                int
		Containers              []struct {
			Resources struct{ Requests map[string]string }
		}
		Unschedulable bool
		Taints        []struct{}
	}
	Status struct {
		Phase       string
		Allocatable map[string]string
	}
	age        int
	isReported bool
}

type event struct {
	Type     string
	Object   *object
	resource string
}

// amounts are in thousandths.
type amounts map[string]float64

var units = map[string]float64{
	"m": 1e-3, "": 1, "k": 1e3, "M": 1e6, "G": 1e9, "T": 1e12, "Ki": 1 << 10, "Mi": 1 << 20, "Gi": 1 << 30, "Ti": 1 << 40,
}

func parseAmounts(quantities map[string]string) amounts {
	parsed := amounts{}
	for name, text := range quantities {
		digits := strings.TrimRightFunc(text, unicode.IsLetter)
		number, _ := strconv.ParseFloat(digits, 64)
		parsed[name] = math.Round(number * units[text[len(digits):]] * 1000)
	}
	return parsed
}

func (a amounts) subtract(other amounts) {
	for name, amount := range other {
		a[name] -= amount
	}
}

func (a amounts) covers(other amounts) bool {
	for name, amount := range other {
		if a[name] < amount {
			return false
		}
	}
	return true
}

func (pod *object) requests() amounts {
	total := amounts{"pods": 1000}
	for _, container := range pod.Spec.Containers {
		for name, amount := range parseAmounts(container.Resources.Requests) {
			total[name] += amount
		}
	}
	return total
}

type client struct {
	http.Client
	server, token string
}

func connect(kubeconfig string) (*client, error) {
	var config struct {
		Clusters [1]struct {
			Cluster struct {
				Server    string
				Authority []byte `json:"certificate-authority-data"`
			}
		}
		Users [1]struct{ User struct{ Token string } }
	}
	text, err := os.ReadFile(kubeconfig)
	if err == nil {
		err = json.Unmarshal(text, &config)
	}
	cluster, roots := config.Clusters[0].Cluster, x509.NewCertPool()
	roots.AppendCertsFromPEM(cluster.Authority)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}
	return &client{http.Client{Transport: transport}, cluster.Server, config.Users[0].User.Token}, err
}

func (c *client) send(method, path, body string) (*http.Response, error) {
	request, err := http.NewRequest(method, c.server+"/api/v1/"+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+c.token)
	request.Header.Set("Content-Type", "application/json")
	if method == "PATCH" {
		request.Header.Set("Content-Type", "application/strategic-merge-patch+json")
	}
	response, err := c.Do(request)
	if err == nil && response.StatusCode >= 300 {
		response.Body.Close()
		err = fmt.Errorf("%s %s: %s", method, path, response.Status)
	}
	return response, err
}

func (c *client) write(method, path, body string) error {
	response, err := c.send(method, path, body)
	if err != nil {
		return err
	}
	return response.Body.Close()
}

// listAndWatch returns the objects of a resource, and sends their later changes to events. If that fails, the program exits, and
// kubesim restarts it as a kubelet would.
func (c *client) listAndWatch(resource string, events chan<- event) []*object {
	var list struct {
		Metadata struct{ ResourceVersion string }
		Items    []*object
	}
	if err := c.open(resource).Decode(&list); err != nil {
		log.Fatal(err)
	}
	stream := c.open(resource + "?watch=true&timeoutSeconds=1000000000&resourceVersion=" + list.Metadata.ResourceVersion)
	go func() {
		for {
			next := event{resource: resource}
			if err := stream.Decode(&next); err != nil || next.Type == "ERROR" {
				log.Fatalf("the watch of %s has ended", resource)
			}
			events <- next
		}
	}()
	return list.Items
}

func (c *client) open(path string) *json.Decoder {
	response, err := c.send("GET", path, "")
	if err != nil {
		log.Fatal(err)
	}
	return json.NewDecoder(response.Body)
}
