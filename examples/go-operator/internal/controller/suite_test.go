package controller_test

// An ordinary envtest suite. To run it on kubesim:
//
//	KUBEBUILDER_ASSETS=$(kubesim envtest) go test ./...

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes/scheme"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"
	webhookserver "sigs.k8s.io/controller-runtime/pkg/webhook"

	sitev1 "example.com/site-operator/api/v1"
	"example.com/site-operator/internal/controller"
	"example.com/site-operator/internal/webhook"
)

func TestSites(t *testing.T) {
	api := startOperator(t)

	t.Run("a Site is published, and gets the default delay", func(t *testing.T) {
		site := createSite(t, api, "blog", 0)
		if site.Spec.BackupAfter.Duration != time.Hour {
			t.Errorf("backupAfter is %v; expected the webhook's hour", site.Spec.BackupAfter)
		}
		expectContent(t, api, "blog")
	})

	t.Run("a Site is backed up after its delay", func(t *testing.T) {
		createSite(t, api, "shop", time.Second)
		expectContent(t, api, "shop-backup")
	})
}

func startOperator(t *testing.T) client.Client {
	ctrl.SetLogger(logr.Discard())
	must(t, sitev1.AddToScheme(scheme.Scheme))
	environment := &envtest.Environment{
		CRDDirectoryPaths:     []string{"../../config/crd"},
		WebhookInstallOptions: envtest.WebhookInstallOptions{Paths: []string{"../../config/webhook"}},
	}
	config, err := environment.Start()
	must(t, err)
	t.Cleanup(func() { must(t, environment.Stop()) })

	hooks := environment.WebhookInstallOptions
	server := webhookserver.NewServer(webhookserver.Options{
		Host: hooks.LocalServingHost, Port: hooks.LocalServingPort, CertDir: hooks.LocalServingCertDir,
	})
	manager, err := ctrl.NewManager(config, ctrl.Options{WebhookServer: server, Metrics: metrics.Options{BindAddress: "0"}})
	must(t, err)
	reconciler := &controller.SiteReconciler{Client: manager.GetClient()}
	must(t, errors.Join(reconciler.SetupWithManager(manager), webhook.SetupWithManager(manager)))
	stopped := make(chan error)
	go func() { stopped <- manager.Start(t.Context()) }()
	t.Cleanup(func() { must(t, <-stopped) })
	eventually(t, func() bool { return server.StartedChecker()(nil) == nil })
	return manager.GetClient()
}

func createSite(t *testing.T, api client.Client, name string, backupAfter time.Duration) *sitev1.Site {
	site := &sitev1.Site{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec:       sitev1.SiteSpec{Content: "hello", BackupAfter: metav1.Duration{Duration: backupAfter}},
	}
	must(t, api.Create(t.Context(), site))
	return site
}

func expectContent(t *testing.T, api client.Client, name string) {
	t.Helper()
	var configMap corev1.ConfigMap
	eventually(t, func() bool {
		err := api.Get(t.Context(), client.ObjectKey{Namespace: "default", Name: name}, &configMap)
		return err == nil && configMap.Data["index.html"] == "hello"
	})
}

func eventually(t *testing.T, holds func() bool) {
	t.Helper()
	condition := func(context.Context) (bool, error) { return holds(), nil }
	must(t, wait.PollUntilContextTimeout(t.Context(), 20*time.Millisecond, time.Minute, true, condition))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
