"""The links from the client's directories to their uploads."""

import pytest
from raftsman._task import paths


@pytest.fixture
def adopt(tmp_path, monkeypatch):
    (tmp_path / "work/src").mkdir(parents=True)
    (tmp_path / "work/src/train.py").touch()
    monkeypatch.chdir(tmp_path / "work")
    monkeypatch.setattr(paths, "MOUNTS", str(tmp_path / "mounts"))

    def adopt(mounts):
        (tmp_path / "mounts").write_text(mounts)
        source = tmp_path / "home/project/src"
        return paths.adopt(str(source.parent), str(source / "train.py"), [str(tmp_path / "work/src")])

    return adopt


def test_the_clients_paths_lead_to_the_upload(adopt, tmp_path):
    assert adopt("overlay / overlay rw 0 0") == str(tmp_path / "home/project/src/train.py")
    assert (tmp_path / "home/project").readlink() == tmp_path / "work"


@pytest.mark.parametrize("mounts", ["/dev/vda / ext4 rw 0 0", "overlay / overlay rw 0 0\nserver:/ {} nfs rw 0 0"])
def test_nothing_is_left_on_a_host_or_in_a_volume(adopt, tmp_path, mounts):
    assert adopt(mounts.format(tmp_path)) == str(tmp_path / "work/src/train.py")
    assert not (tmp_path / "home").exists()
