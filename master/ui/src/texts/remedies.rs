//! Texts of remedies, and of the outcomes of actions.

texts! {
    add_grant: "Add grant", "권한 부여 추가", "添加授权", "付与を追加";
    backup_contents: "Backup contents", "백업 대상", "备份内容", "バックアップの対象";
    change_replication: "Change replication", "복제 변경", "更改复制", "レプリケーションを変更";
    change_role: "Change weight and quota", "가중치와 할당량 변경", "更改权重和配额", "重みとクォータを変更";
    confirm_force_node: "The node is removed even if it has the only copy of some data, which is then lost.", "노드에 데이터의 유일한 사본이 있어도 제거하며, 그 데이터는 손실됩니다.", "即使节点持有某些数据的唯一副本也会被移除，这些数据将丢失。", "データの唯一のコピーがあってもノードを削除します。そのデータは失われます。";
    confirm_force_volume: "The data is deleted permanently, also if apps use the volume or its node is offline.", "앱이 볼륨을 사용 중이거나 노드가 오프라인이어도 데이터가 영구히 삭제됩니다.", "即使应用正在使用此卷或其节点离线，数据也会被永久删除。", "アプリが使用中でもノードがオフラインでも、データを完全に削除します。";
    confirm_give_up: "The apps start without this data, as if they were new.", "앱이 이 데이터 없이 새 앱처럼 시작됩니다.", "应用将在没有这些数据的情况下启动，如同全新应用。", "アプリはこのデータなしで、新規の状態から起動します。";
    confirm_remove_parent(jobs): "These jobs follow it, and are disabled: {jobs}.", "이 작업을 뒤따르는 다음 작업은 비활성화됩니다: {jobs}.", "以下作业依赖于它，将被禁用：{jobs}。", "後続の次のジョブは無効になります: {jobs}。";
    confirm_restore: "Confirm restore", "복원 확인", "确认恢复", "復元を承認";
    confirm_revoke_grant: "Users with the role Deployer then cannot deploy apps that need it.", "배포자 역할의 사용자는 이 권한이 필요한 앱을 배포할 수 없게 됩니다.", "之后，部署者角色的用户将无法部署需要此授权的应用。", "デプロイ担当ロールのユーザーは、これを必要とするアプリをデプロイできなくなります。";
    control_missing: "That action is not available here. The problem may have ended, or you lack the role.", "여기서는 해당 작업을 사용할 수 없습니다. 문제가 해결되었거나 역할이 없을 수 있습니다.", "此处无法执行该操作。问题可能已解决，或您没有所需角色。", "この操作はここでは使えません。問題が解消したか、必要なロールがありません。";
    disk_per_copy: "Disk per copy", "사본당 디스크", "每个副本的磁盘", "コピーごとのディスク";
    edit_json: "Edit JSON", "JSON 편집", "编辑 JSON", "JSON を編集";
    excluded: "Excluded volumes and paths", "제외할 볼륨과 경로", "排除的卷和路径", "除外するボリュームとパス";
    failover_delay: "Failover after", "페일오버 대기 시간", "故障转移等待时间", "フェイルオーバーまでの時間";
    force_remove: "Remove by force", "강제 제거", "强制移除", "強制的に削除";
    give_up: "Start without data", "데이터 없이 시작", "不带数据启动", "データなしで起動";
    grant: "Grant", "권한 부여", "授权", "付与";
    grants: "Grants", "권한 부여", "授权", "付与";
    grants_hint: "A grant lets the role Deployer use a host path, a port or a device in a group.", "권한을 부여하면 배포자 역할이 그룹에서 호스트 경로, 포트 또는 장치를 사용할 수 있습니다.", "授权允许部署者角色在组中使用主机路径、端口或设备。", "付与により、デプロイ担当ロールがグループ内でホストのパス、ポート、デバイスを使えるようになります。";
    has_leader: "The cluster has a leader. After a recovery, reset the other masters before they join again.", "클러스터에 리더가 있습니다. 복구한 뒤에는 다른 마스터를 초기화한 다음 다시 참여시키세요.", "集群已有领导者。恢复之后，请先重置其他主节点再让其重新加入。", "クラスターにリーダーがいます。復旧後は、ほかのマスターをリセットしてから再参加させてください。";
    host_directories: "Additional host directories", "추가 호스트 디렉터리", "额外的主机目录", "追加のホストディレクトリ";
    interrupted: "The page was left before the response arrived. Events shows the result.", "응답이 오기 전에 페이지를 떠났습니다. 결과는 이벤트에서 확인하세요.", "响应到达前页面已离开。请在事件中查看结果。", "応答の前にページを離れました。結果はイベントで確認してください。";
    interval: "Interval", "주기", "间隔", "間隔";
    invalid_job_name: "Use only letters, digits, underscores, hyphens and dots.", "문자, 숫자, 밑줄, 하이픈, 점만 사용하세요.", "只能使用字母、数字、下划线、连字符和点。", "英数字、アンダースコア、ハイフン、ドットだけを使ってください。";
    has_slash: "Enter the name without slashes.", "슬래시 없이 이름만 입력하세요.", "请输入不含斜杠的名称。", "スラッシュを含まない名前を入力してください。";
    invalid_name: "Use only lowercase letters, digits, hyphens and dots.", "소문자, 숫자, 하이픈, 점만 사용하세요.", "只能使用小写字母、数字、连字符和点。", "小文字、数字、ハイフン、ドットだけを使ってください。";
    no_grants: "No grants", "부여된 권한 없음", "没有授权", "付与はありません";
    one_per_line: "One per line.", "한 줄에 하나씩 입력하세요.", "每行一个。", "1 行に 1 つ入力します。";
    others_are_off: "All other masters are lost, or switched off for good.", "다른 모든 마스터가 손실되었거나 영구히 꺼져 있습니다.", "其他所有主节点均已丢失或永久关闭。", "ほかのマスターはすべて失われたか、恒久的に停止しています。";
    overwrite: "Overwrite", "덮어쓰기", "覆盖", "上書き";
    changed_meanwhile: "Someone has changed this since you opened it. Saving replaces that change.", "연 이후에 다른 사람이 변경했습니다. 저장하면 그 변경을 덮어씁니다.", "打开之后已有他人更改。保存将覆盖该更改。", "開いた後にほかのユーザーが変更しました。保存するとその変更を上書きします。";
    protect: "Protect", "보호", "保护", "保護";
    protect_hint: "Each volume gets a copy on another node, so that the services survive the loss of theirs.", "각 볼륨의 사본을 다른 노드에 두어, 노드를 잃어도 서비스가 유지됩니다.", "每个卷都会在另一节点上保留副本，使服务在节点丢失后仍能运行。", "各ボリュームのコピーを別のノードに置き、ノードを失ってもサービスが続くようにします。";
    recover: "Recover cluster", "클러스터 복구", "恢复集群", "クラスターを復旧";
    recover_hint(node): "This makes {node} the only master. Changes that only the others have stored are lost. If you can bring another master back, do that instead. Enter an administrator's password.", "{node}을(를) 유일한 마스터로 만듭니다. 다른 마스터에만 저장된 변경 사항은 손실됩니다. 다른 마스터를 되살릴 수 있다면 그렇게 하세요. 관리자 비밀번호를 입력하세요.", "此操作使 {node} 成为唯一的主节点。仅保存在其他主节点上的更改将丢失。如果能恢复其他主节点，请优先那样做。请输入管理员密码。", "{node} を唯一のマスターにします。ほかのマスターだけが保存した変更は失われます。ほかのマスターを復帰できる場合は、そちらを優先してください。管理者のパスワードを入力してください。";
    recover_on_master: "This node is not a master. Open this page on a master that still runs.", "이 노드는 마스터가 아닙니다. 아직 실행 중인 마스터에서 이 페이지를 여세요.", "此节点不是主节点。请在仍在运行的主节点上打开此页面。", "このノードはマスターではありません。稼働中のマスターでこのページを開いてください。";
    recovering: "bramble restarts on this node, which takes up to a minute. Its apps keep running.", "이 노드에서 bramble이 다시 시작되며 최대 1분이 걸립니다. 앱은 계속 실행됩니다.", "bramble 正在此节点上重启，最多需要一分钟。其应用会继续运行。", "このノードで bramble を再起動します。最大 1 分かかります。アプリは動作を続けます。";
    restored_access_hint: "These come from a backup and wait for you. First remove those that were revoked after it was taken.", "백업에서 복원되어 확인을 기다립니다. 백업 이후 취소된 항목을 먼저 제거하세요.", "它们来自备份，正在等待确认。请先移除备份之后已撤销的项。", "これらはバックアップから復元され、承認を待っています。バックアップ後に取り消したものを先に削除してください。";
    task_is_gone: "This task has ended. Open a terminal from its app's page.", "이 태스크는 종료되었습니다. 앱 페이지에서 터미널을 여세요.", "此任务已结束。请从其应用页面打开终端。", "このタスクは終了しました。アプリのページからターミナルを開いてください。";
    verify_backups: "Verify", "검증", "校验", "検証";
    view_outcome: "Show the result", "결과 보기", "查看结果", "結果を表示";
    waiting_data: "Data that apps wait for", "앱이 기다리는 데이터", "应用正在等待的数据", "アプリが待っているデータ";
}
