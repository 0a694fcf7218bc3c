import numpy as np

from kubesim.report.charts import downsample


def test_thinning_drops_a_blip_but_not_a_long_stretch_of_quick_changes():
    assert downsample([0, 50.5, 50.501, 1000], [1, 0, 1, 1])[1] == [1, 1, 1]
    times = np.arange(0, 1000, 0.005)
    assert max(downsample(times, 500 - abs(times - 500))[1]) > 495
